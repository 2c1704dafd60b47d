"""fedjob.dev/v1alpha1: FederatedJob, FederatedSite, JobReport, SiteJob and SitePolicy as pydantic models."""
