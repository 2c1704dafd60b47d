"""The resources of the current API version, with the fixed limits and the restart rules that every reader shares.  PURE"""

from typing import TYPE_CHECKING

from fedjob import deprecated
from fedjob.api.v1alpha1.conditions import Condition, Status
from fedjob.api.v1alpha1.fields import can_be_job
from fedjob.api.v1alpha1.job import (
    API_VERSION,
    KIND,
    EnvVar,
    Exchange,
    Exposure,
    FailurePolicy,
    FailureRule,
    FederatedJob,
    Filter,
    InitialModel,
    JobSpec,
    Metadata,
    ModelSpec,
    Resources,
    Scheduling,
    Server,
    Site,
    Storage,
    Toleration,
    Trainer,
)
from fedjob.api.v1alpha1.policy import POLICY_NAME, PolicySpec, PolicyStatus, SitePolicy
from fedjob.api.v1alpha1.site import FederatedSite, SiteSpec, SiteStatus
from fedjob.api.v1alpha1.site_job import SiteJob, SiteJobSpec, SiteJobStatus
from fedjob.api.v1alpha1.status import JobStatus
from fedjob.api.v1alpha1.workflow import StopWhen, Workflow
from fedjob.api.v1alpha1.workflows import AnyWorkflow
from fedjob.api.v1alpha1.workflows.custom import Custom
from fedjob.api.v1alpha1.workflows.fedavg import FedAvg, FedAvgOptions

__all__ = [
    "API_VERSION",
    "KIND",
    "POLICY_NAME",
    "AnyWorkflow",
    "Condition",
    "Custom",
    "EnvVar",
    "Exchange",
    "Exposure",
    "FailurePolicy",
    "FailureRule",
    "FedAvg",
    "FedAvgOptions",
    "FederatedJob",
    "FederatedSite",
    "Filter",
    "InitialModel",
    "JobSpec",
    "JobStatus",
    "Metadata",
    "ModelSpec",
    "PolicySpec",
    "PolicyStatus",
    "Resources",
    "Scheduling",
    "Server",
    "Site",
    "SiteJob",
    "SiteJobSpec",
    "SiteJobStatus",
    "SitePolicy",
    "SiteSpec",
    "SiteStatus",
    "Status",
    "StopWhen",
    "Storage",
    "Toleration",
    "Trainer",
    "Workflow",
    "can_be_job",
]

if not TYPE_CHECKING:  # else type checkers would accept any name
    __all__ += deprecated.names_in(__name__)
    __getattr__ = deprecated.forwarding(__name__)
