"""The description of an etcd that is read from its StatefulSet, and the input and result of `discover`."""

from datetime import datetime
from enum import StrEnum
from typing import Annotated

from pydantic import Field, computed_field

from replace_etcd.models import Input, Message
from replace_etcd.models.cluster_identity import ClusterIdentity
from replace_etcd.models.failure import Failure
from replace_etcd.models.internal import behind
from replace_etcd.models.remedy import RemedyBehindText
from replace_etcd.models.request import Namespace
from replace_etcd.models.steps import StepResult
from replace_etcd.models.target import IfSet
from replace_etcd.models.variants import Joining, joining_for

WORKFLOW_TYPE = "DiscoverEtcd"
ID_PREFIX = "discover-etcd."
POD = "{pod}"
"""The placeholder for the pod name in URLs and paths, which describe all members at once."""


class JoinMethod(StrEnum):
    """Who adds the new member after the failed member was removed."""

    ADDED = "added"
    """Nothing in the cluster adds the member: whoever replaces the member has to add it."""
    IMAGE = "image"
    """The etcd image or its scripts: a pod with an empty data directory adds its own member."""
    OPERATOR = "operator"
    """An operator that also owns the StatefulSet."""


class Certificates(Message):
    """The paths of TLS files in the etcd container; empty if etcd's flags name none."""

    certificate: str = ""
    key: str = ""
    ca: str = ""


class DataDirectory(Message):
    """Where etcd's data directory is, in the container and on the volume."""

    path: str
    claim_template: str
    mount: str
    path_on_volume: str
    volume: IfSet[str] = ""
    """The hostPath or emptyDir that has the data; `claim_template` is then empty."""


class HostedEtcd(Message):
    """The etcd cluster that one StatefulSet runs, as its manifest describes it."""

    namespace: str
    name: str
    replicas: int
    container: str
    flags_from: list[str] = []
    client_certificates: Certificates = Certificates()
    """The certificate that etcd presents to clients, and the CA with which it verifies their certificates."""
    peer_certificates: Certificates = Certificates()
    client_urls: list[str] = []
    peer_urls: list[str] = []
    data: DataDirectory | None = None
    recognised_as: str = ""
    """The product that deploys this etcd; empty if unknown."""
    evidence: list[str] = []
    """The parts of the manifest by which the product was recognised."""
    join_method: JoinMethod = Field(default=JoinMethod.ADDED, alias="way_back")
    own_detailed_remedy: Annotated[RemedyBehindText, behind("own_detailed_remedy", "own_way")] = None
    is_reconciled: bool = False
    """Whether a controller reverts every change of the StatefulSet and its PodDisruptionBudget."""
    why_not: str = ""
    """Why replace-etcd cannot replace a member of this etcd; empty if no obstacle was found."""
    provided_that: str = ""
    """A condition of a replacement that the manifest cannot show; empty if there is none."""

    @computed_field(alias="own_way")  # type: ignore[prop-decorator]
    @property
    def own_remedy(self) -> str:
        """The product's own procedure for replacing a member; empty if replace-etcd can be used."""
        return str(self.own_detailed_remedy or "")

    @property
    def joins_by_itself(self) -> bool:
        """Whether the etcd image adds the new member, while replace-etcd does the rest of the replacement."""
        return self.join_method is JoinMethod.IMAGE

    @property
    def joining(self) -> Joining:
        """Who would add the new member in a replacement by replace-etcd."""
        return joining_for(joins_by_itself=self.joins_by_itself)


class DiscoveryRequest(Input):
    """The input of `DiscoverEtcd`."""

    user_cluster: Namespace | None = Field(default=None, description="search this namespace only")
    with_unfinished: IfSet[bool] = Field(
        default=False, description="also report the run that has a record in user_cluster"
    )


class UnfinishedRun(Message):
    """An unfinished run as its record or its stopped pod shows it, for a person whose Temporal lacks the run."""

    recorded: dict[str, str | None] = {}
    """The fields of its record that `status` shows; empty if only a stopped pod is left."""
    account: Failure


class DiscoveryResult(StepResult):
    """The result of the activity that lists the etcd StatefulSets."""

    etcds: list[HostedEtcd] = []
    not_seen: list[str] = []
    """What the worker has no permission to read, each with its remedy."""
    cluster: IfSet[ClusterIdentity | None] = None
    unfinished: IfSet[UnfinishedRun | None] = None


class Discovery(Message):
    """The result of `DiscoverEtcd`."""

    etcds: list[HostedEtcd] = []
    not_seen: list[str] = []
    cluster: IfSet[ClusterIdentity | None] = None
    """The worker's cluster."""
    unfinished: IfSet[UnfinishedRun | None] = None
    made_at: datetime
