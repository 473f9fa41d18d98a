"""The request that the `doctor` command sends to a worker, and the worker's answer."""

from datetime import datetime

from pydantic import Field

from replace_etcd.models import Input, Message
from replace_etcd.models.plan import Check
from replace_etcd.models.request import Namespace
from replace_etcd.models.steps import StepResult

WORKFLOW_TYPE = "DiagnoseWorker"
ID_PREFIX = "diagnose-worker."


class DoctorRequest(Input):
    """The input of `DiagnoseWorker`. Without `user_cluster`, only the checks that need no user cluster run."""

    user_cluster: Namespace | None = Field(default=None, description="check this namespace, too")


class DoctorResult(StepResult):
    """The result of the step that runs the checks, with the worker's host name and version."""

    checks: list[Check] = []
    host: str = ""
    version: str = ""


class DoctorReport(Message):
    """The result of `DiagnoseWorker`."""

    user_cluster: str | None = None
    checks: list[Check] = []
    host: str = ""
    version: str = ""
    made_at: datetime
