"""The objects of a site in SQLite, with the semantics that the controllers expect of Kubernetes."""
