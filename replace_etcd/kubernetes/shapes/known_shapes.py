"""The products known to run etcd in a StatefulSet, each recognised by a unique feature of its manifest. No I/O.

Only this module, `charts.py`, and the commands that start a lab name these products. The product determines whether
replace-etcd must refuse, because something else would replace the member at the same time, and whether the image adds
the new member.

Three images add a new member by themselves. A replacement leaves that to the image if the template enables it:

- bitnami/etcd: the entrypoint adds a pod that has no data, but treats the cluster as new while a listed member does not
  answer. Charts before 2025 set ETCD_INITIAL_CLUSTER_STATE, and with `new` the entrypoint adds no member. They also
  have a preStop hook that removes the member.
- k0smotron: an init container adds a pod that has no data, after removing the member with the pod's name. The
  controller applies an empty updateStrategy.
- Kubermatic: the launcher that starts etcd empties the directory of a pod that is not listed, and adds the pod. Every
  30 s the leader's launcher also removes dead members, but only if their ordinal is beyond the replica count.

None of these images acts on behalf of another pod. So there is no race if the old member is removed, and its directory
emptied, while the pod is unscheduled. Only then may the pod start.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass

from replace_etcd.kubernetes.objects import Container, StatefulSet
from replace_etcd.kubernetes.shapes.etcd_options import variable_of
from replace_etcd.kubernetes.shapes.pod_template import VARIABLE, without_comments
from replace_etcd.models.discovery import JoinMethod
from replace_etcd.models.remedy import Remedy

KUBECEPTION = "kubeception"
BITNAMI = "bitnami/etcd"
SCRIPTS = "/opt/bitnami/scripts"
_START, RUN_ETCD = f"{SCRIPTS}/etcd/entrypoint.sh", f"{SCRIPTS}/etcd/run.sh"
ENTRYPOINT = (
    f"{SCRIPTS}/libetcd.sh",
    _START,
    f"{SCRIPTS}/etcd/setup.sh",
    RUN_ETCD,
    f"{SCRIPTS}/etcd/healthcheck.sh",
)
DIRECTORY_OF_SCRIPTS = (
    f'data=$([ ! -f {SCRIPTS}/etcd-env.sh ] || . {SCRIPTS}/etcd-env.sh >/dev/null; echo "$ETCD_DATA_DIR")'
)
"""A bash command that sets `data` to the data directory of Bitnami's scripts, which a template need not name."""
CONFIG_FILE_OF_SCRIPTS = "/opt/bitnami/etcd/conf/etcd.yaml"
"""The scripts start etcd with this file if it exists."""
VARIABLES_OF_SCRIPTS = ("ETCD_ON_K8S", "ETCD_DISASTER_RECOVERY", "ETCD_START_FROM_SNAPSHOT")
REMOVAL_MARKER = "member_removal.log"
"""The preStop hook writes this file next to the data directory. The next start with data then deletes that data."""
MEMBER_ID_FILE = "/member_id"
"""The file in the data directory in which Bitnami's scripts before 2025 keep the member ID."""
FILES_OF_SCRIPTS = ("member_id", "new_member_envs")
"""The files in which the scripts describe the member, in its data directory. The next member gets its own."""
RECOVERY_MARKER = "/snapshots/.disaster_recovery"
ACCEPTS_LISTED_MEMBER = "Node already in cluster with member_id"
"""A log line of Milvus' build of the bitnami scripts, the only build that starts a member added by somebody else."""
BEFORE_HIDDEN_START = "==> Cluster is healthy"
"""After this log line the scripts of 2025 run etcd with its log in a file, and wait for ever if etcd crashes."""
FINAL_START = "** Starting etcd **"
"""After this log line the scripts start the etcd that stays."""
HIDDEN_LOGS = "/tmp/tmp.*"  # noqa: S108 - in etcd's container, as `mktemp` names that file
WITHOUT_MEMBER_ID, UNKNOWN_MEMBER_ID = "bad member ID arg", "etcdserver: member not found"
"""The scripts before 2025 run `etcdctl member update` with the ID in their file, and exit with these errors."""
AFTER_DELETION = "Restoring etcd cluster from snapshot"
"""With this log line the scripts delete the data directory."""
LONGEST = 80


@dataclass(frozen=True)
class KnownShape:
    """A product that deploys etcd, how it replaces members, and the signs that identify it (any one is enough)."""

    name: str
    join_method: JoinMethod = JoinMethod.ADDED
    own_remedy: Remedy | None = None
    """The product's own procedure for replacing a member. If set, replace-etcd refuses the replacement."""
    is_reconciled: bool = False
    """Whether the product's controller reverts any change of StatefulSet or PodDisruptionBudget within seconds."""
    data_directory: str = ""
    """The data directory that the product's launcher uses, if no flag in the template names it."""
    owner: str = ""
    """API group of the object that owns the StatefulSet."""
    label: tuple[str, str] = ("", "")
    init_container: str = ""
    command: str = ""
    """A part of a path in the command line of etcd's container."""
    variable: str = ""
    called: str = ""
    """Name of the StatefulSet or of etcd's container."""
    client_secret: str = ""
    """The Secret with root's certificate, which no etcd pod mounts; `{stateful_set}` is the StatefulSet's name."""
    issued_client_secret: str = ""
    """The name of `client_secret` if cert-manager issues the certificates, which a projected volume shows."""
    clients: tuple[str, ...] = ()
    """The workloads in etcd's namespace that use etcd, whether or not their manifests show that."""


SHAPES = (
    KnownShape(
        "HyperShift",
        JoinMethod.OPERATOR,
        Remedy.of(
            "delete the failed pod and its claim",
            why="an init container removes the old member and adds the new one",
        ),
        owner="hypershift.openshift.io",
        label=("hypershift.openshift.io/managed-by", "control-plane-operator"),
        init_container="reset-member",
    ),
    KnownShape(
        "Gardener's etcd-druid",
        JoinMethod.OPERATOR,
        Remedy.of(
            "leave the replacement to the sidecar backup-restore",
            why="the sidecar removes the member, wipes invalid data and adds the new member",
        ),
        owner="druid.gardener.cloud",
        label=("app.kubernetes.io/managed-by", "etcd-druid"),
    ),
    KnownShape(
        "Cozystack's etcd-operator",
        JoinMethod.OPERATOR,
        Remedy.of(
            "replace the member by hand",
            why="this operator only replaces members from 0.5 on, which has no StatefulSets",
        ),
        owner="etcd.aenix.io",
    ),
    KnownShape(
        "etcd-io/etcd-operator",
        JoinMethod.OPERATOR,
        Remedy.of("stop the operator")
        .because(
            "the operator cannot replace a member",
            "after a `member remove`, the operator scales the StatefulSet down, which deletes the last pod"
            " even if that pod is a survivor",
        )
        .then("replace the member by hand")
        .then("start the operator"),
        owner="operator.etcd.io",
    ),
    KnownShape(
        "k0smotron",
        JoinMethod.IMAGE,
        owner="k0smotron.io",
        label=("app", "k0smotron"),
    ),
    KnownShape(
        "Kubermatic's etcd-launcher",
        JoinMethod.IMAGE,
        is_reconciled=True,
        data_directory="/var/run/etcd/pod_$(POD_NAME)",
        init_container="etcd-launcher-init",
        command="/etcd-launcher",
    ),
    KnownShape(
        BITNAMI,
        JoinMethod.IMAGE,
        variable="ETCD_ON_K8S",
    ),
    KnownShape(
        "Kamaji",
        label=("app.kubernetes.io/name", "kamaji-etcd"),
        client_secret="{stateful_set}-root-client-certs",  # noqa: S106 - the name of a Secret
        issued_client_secret="{stateful_set}-client-certs",  # noqa: S106
    ),
    KnownShape("vcluster", label=("app", "vcluster-etcd")),
    KnownShape("kcp", label=("app.kubernetes.io/name", "kcp")),
    KnownShape("Karmada", command="/karmada", variable="KARMADA_ETCD_NAME"),
    KnownShape(KUBECEPTION, called="kube-etcd", clients=("kube-apiserver", "gke-master-etcd-maintenance")),
)


def recognise(stateful_set: StatefulSet, container: Container) -> tuple[KnownShape, list[str]]:
    """Return the first product that matches, with all its matching signs; a nameless shape if no product matches."""
    for shape in SHAPES:
        if signs := list(_signs(shape, stateful_set, container)):
            return shape, signs
    return KnownShape(""), []


def client_secret(stateful_set: StatefulSet, container: Container) -> str:
    """Return the name that the product gives the Secret with root's certificate; empty if it has no such Secret."""
    shape, _ = recognise(stateful_set, container)
    name = stateful_set.name
    if any(source.secret for volume in stateful_set.template.volumes for source in volume.projections):
        # The chart truncates the name in the same way.
        return shape.issued_client_secret.format(stateful_set=name)[:63].removesuffix("-")
    return shape.client_secret.format(stateful_set=name)


def why_not_adding(stateful_set: StatefulSet, container: Container) -> str:
    """Return why the template of a product with `JoinMethod.IMAGE` would not add the new member; empty if it would."""
    shape, _ = recognise(stateful_set, container)
    if shape.name == BITNAMI:
        return _why_bitnami_does_not_add(container)
    if shape.command:
        return "" if _command(shape, container) else f"its command does not run {shape.command}"
    init_containers = stateful_set.template.init_containers
    scripts = [without_comments(word) for init in init_containers for word in init.command_line]
    return "" if re.search(r"\bmember\s+add\b", " ".join(scripts)) else "no init container runs `member add`"


def accepts_learners(stateful_set: StatefulSet, container: Container) -> bool:
    """Whether a pod can start as a learner: nothing else adds members, or only scripts that can be skipped do."""
    shape, _ = recognise(stateful_set, container)
    return shape.join_method is JoinMethod.ADDED or shape.name == BITNAMI


def expects_entrypoint(stateful_set: StatefulSet, container: Container) -> bool:
    """Whether the template is written for the bitnami entrypoint scripts, and does not override the entrypoint."""
    return recognise(stateful_set, container)[0].name == BITNAMI and _keeps_entrypoint(container)


def has_start_scripts(container: Container) -> bool:
    """Whether the container is written for Bitnami's scripts and runs them, judging without the StatefulSet."""
    return "ETCD_ON_K8S" in container.env_values and _keeps_entrypoint(container)


def usual_start(container: Container) -> list[str]:
    """Return the command line of a container that is written for the scripts in `ENTRYPOINT`."""
    return container.command_line if container.command else [_START, *(container.args or [RUN_ETCD])]


def is_on(container: Container, name: str) -> bool:
    """Whether an option of Bitnami's scripts is on; the name `start-from-snapshot` means ETCD_START_FROM_SNAPSHOT."""
    return (container.env_values.get(variable_of(name)) or "").lower() in ("yes", "true", "1")


def _keeps_entrypoint(container: Container) -> bool:
    return not container.command or SCRIPTS in " ".join(container.command_line)


def _why_bitnami_does_not_add(container: Container) -> str:
    variables = container.env_values
    if not _keeps_entrypoint(container):
        return "its command replaces the image's entrypoint"
    on_kubernetes = variables["ETCD_ON_K8S"]
    if on_kubernetes is not None and on_kubernetes.lower() not in ("yes", "true", "1"):
        return "ETCD_ON_K8S is off"
    if VARIABLE in variables and variables[VARIABLE] != "existing":
        return f"{VARIABLE} is not `existing` in the template"
    return ""


def directory_of_launcher(container: Container) -> str | None:
    """Return the fixed data directory of a known launcher; None if the container runs none."""
    launchers = [shape for shape in SHAPES if shape.data_directory and _command(shape, container)]
    return next((shape.data_directory for shape in launchers), None)


def _signs(shape: KnownShape, stateful_set: StatefulSet, container: Container) -> Iterator[str]:
    template = stateful_set.template
    for owner in stateful_set.owners:
        if shape.owner and owner.api_version.partition("/")[0] == shape.owner:
            yield f"owner {owner.kind} {owner.name} ({shape.owner})"
    key, value = shape.label
    if key and value in (stateful_set.labels.get(key), template.labels.get(key)):
        yield f"label {key}: {value}"
    if shape.init_container and any(init.name == shape.init_container for init in template.init_containers):
        yield f"init container {shape.init_container}"
    if command := _command(shape, container):
        yield f"command {command[:LONGEST]}"
    if shape.variable and shape.variable in container.env_values:
        yield f"variable {shape.variable}"
    if shape.called and shape.called in (stateful_set.name, container.name):
        yield f"name {shape.called}"


def _command(shape: KnownShape, container: Container) -> str:
    if not shape.command:
        return ""
    in_a_path = re.compile(rf"(?<!/){re.escape(shape.command)}")
    return next(filter(in_a_path.search, " ".join(container.command_line).split()), "")
