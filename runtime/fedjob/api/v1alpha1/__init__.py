"""fedjob.dev/v1alpha1: FederatedJob, FederatedSite, JobReport, SiteCatalog, SiteJob and SitePolicy as pydantic models."""
