"""What a StatefulSet says about the etcd in it, and what `discover` asks the worker."""

from datetime import datetime
from enum import StrEnum

from pydantic import Field

from replace_etcd.models import Input, Message
from replace_etcd.models.request import Namespace
from replace_etcd.models.steps import StepResult
from replace_etcd.models.variants import Joining, joining_for

WORKFLOW_TYPE = "DiscoverEtcd"
ID_PREFIX = "discover-etcd."
POD = "{pod}"
"""Stands for the pod's name in URLs and paths, which are those of every member."""


class JoinMethod(StrEnum):
    """Who adds the new member after the failed one was removed."""

    ADDED = "added"
    """Nothing does it by itself: whoever replaces the member has to add it."""
    IMAGE = "image"
    """The image or its scripts: a pod with an empty data directory adds itself."""
    OPERATOR = "operator"
    """An operator that also owns the StatefulSet."""


class Certificates(Message):
    """Files in etcd's container; empty where its flags name none."""

    certificate: str = ""
    key: str = ""
    ca: str = ""


class DataDirectory(Message):
    """Where the data is: in the container, and on the volume."""

    path: str
    claim_template: str
    mount: str
    path_on_volume: str


class HostedEtcd(Message):
    """The etcd of one StatefulSet."""

    namespace: str
    name: str
    replicas: int
    container: str
    flags_from: list[str] = []
    client_certificates: Certificates = Certificates()
    """What etcd shows to clients, and the CA of theirs."""
    peer_certificates: Certificates = Certificates()
    client_urls: list[str] = []
    peer_urls: list[str] = []
    data: DataDirectory | None = None
    recognised_as: str = ""
    """The product that deploys it; empty if unknown."""
    evidence: list[str] = []
    """What it is recognised by."""
    join_method: JoinMethod = Field(default=JoinMethod.ADDED, alias="way_back")
    own_way: str = ""
    """How its members are replaced if not by replace-etcd; empty if that does it."""
    is_reconciled: bool = False
    """Whether a controller writes StatefulSet and PodDisruptionBudget again, whoever changes them."""
    why_not: str = ""
    """Why replace-etcd cannot replace a member of it; empty if nothing was found against it."""

    @property
    def joins_by_itself(self) -> bool:
        """Whether replace-etcd replaces its members, but for adding the new one, which the image does."""
        return self.join_method is JoinMethod.IMAGE

    @property
    def joining(self) -> Joining:
        """Who would add the new member in a replacement by replace-etcd."""
        return joining_for(joins_by_itself=self.joins_by_itself)


class DiscoveryRequest(Input):
    """The input of `DiscoverEtcd`."""

    user_cluster: Namespace | None = Field(default=None, description="look in this namespace only")


class DiscoveryResult(StepResult):
    """The result of the step."""

    etcds: list[HostedEtcd] = []
    not_seen: list[str] = []
    """What the worker may not read, and what to do about it."""


class Discovery(Message):
    """The result of `DiscoverEtcd`."""

    etcds: list[HostedEtcd] = []
    not_seen: list[str] = []
    made_at: datetime
