"""Export of a final model with its lineage, to an OCI registry or to MLflow."""
