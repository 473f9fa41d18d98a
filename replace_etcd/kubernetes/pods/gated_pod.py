"""The manifest of the learner Pod as it starts before the removal, with a utility container and the gate; no I/O."""

import copy
import posixpath
from collections.abc import Sequence
from dataclasses import dataclass

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods import gate, utility_pod
from replace_etcd.kubernetes.pods.gate import SCRATCH_VOLUME
from replace_etcd.kubernetes.pods.learner_pod import copy_of_member, learner_pod_name
from replace_etcd.kubernetes.pods.new_pod import names_of
from replace_etcd.kubernetes.pods.trial_pod import version_command
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, DATA, SCRATCH, STOPPED
from replace_etcd.kubernetes.quantity import quantity
from replace_etcd.kubernetes.shapes.pod_template import container_in, is_outside
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

PREFIX = "replace-etcd-"
STORAGE = "ephemeral-storage"
_STATE = posixpath.dirname(STOPPED)
# The kubelet would turn `$$` into `$`.
_RUN = (
    f"trap 'exit 0' TERM; mkdir -p {_STATE}; echo ${{$}} >{_STATE}/pid; while :; do sleep 5 & wait $!; done"
)
_RUN_ONCE = f"[ ! -e {STOPPED} ] || exit 0; {_RUN}"
FORBID_WIPES = f": >{STOPPED}"
END_UTILITY_CONTAINER = f'kill "$(cat {_STATE}/pid)"'
"""Every command in a container ends with the container, and so does a wipe that has passed its guards."""


def pod_with_utility_container(target: ReplacementTarget, settings: Settings) -> str:
    """Return the name of the Pod that takes the snapshot and wipes the volume."""
    if target.has_one_pod:
        return learner_pod_name(target.replica)
    return utility_pod.utility_pod_name(target, settings)


def containers_with_snapshot(pod: Object) -> list[str]:
    """Return the containers that can send the snapshot in turn; none unless one of them still runs beside etcd."""
    lasting = [
        each["name"]
        for each in pod["spec"]["containers"]
        for mount in each.get("volumeMounts") or []
        if (mount["name"], mount["mountPath"]) == (SCRATCH_VOLUME, SCRATCH)
    ]
    return [*dict.fromkeys([CONTAINER, *lasting])] if lasting else []


@dataclass(frozen=True)
class GatedPod:
    """Builds the Pod for the pod `own` that the StatefulSet would create. `credentials` are those of `etcdctl`."""

    own: Object
    held: Object
    target: ReplacementTarget
    settings: Settings
    run: str
    generation: int
    credentials: Sequence[Object] = ()

    def manifests(self) -> list[Object]:
        """Return the manifests to try until one is admitted.

        The utility container runs beside the gated containers if that needs no more room on the node. As an init
        container it never needs more room or quota, and precedes the init containers that prepare the data directory.
        But a proxy that a mesh has injected does not run yet, so a mesh prefers the first arrangement in any case.
        """
        as_init_container = self._with_init_container()
        requests = self.target.resources.get("requests") or {}
        needs_room = any(quantity(amount) for amount in requests.values())
        prepares_data = any(map(self._mounts_data, self._template().get("initContainers") or []))
        has_mesh = names_of(self.held["spec"]["containers"]) - names_of(self.own["spec"]["containers"])
        if (needs_room or prepares_data) and not has_mesh:
            return [as_init_container]
        return [self._with_sidecar(), as_init_container]

    def _with_sidecar(self) -> Object:
        pod = self._gated()
        utility = self._utility_container(pod["spec"], _RUN, self.target.resources)
        pod["spec"]["containers"].append(utility)
        return pod

    def _with_init_container(self) -> Object:
        pod = self._gated()
        spec = pod["spec"]
        etcd = container_in(spec, self.target.container)
        utility = self._utility_container(spec, _RUN_ONCE, etcd.get("resources") or {})
        for probe in utility_pod.unused_probes():
            del utility[probe]
        has_free_path = all(is_outside(each["mountPath"], SCRATCH) for each in etcd["volumeMounts"])
        if utility["image"] == etcd["image"] and has_free_path:  # it sends the snapshot once etcd runs
            etcd["volumeMounts"].append({"name": SCRATCH_VOLUME, "mountPath": SCRATCH, "readOnly": True})
        others = spec.get("initContainers") or []
        first = next((index for index, each in enumerate(others) if self._mounts_data(each)), len(others))
        spec["initContainers"] = [*others[:first], self._image_trial(), utility, *others[first:]]
        return pod

    def _template(self) -> Object:
        """An init container of an image that adds the member might do so at once; this Pod never runs that member."""
        spec: Object = self.own["spec"]
        if self.target.joining.workflow_adds_member:
            return spec
        harmless = [each for each in spec.get("initContainers") or [] if not self._mounts_data(each)]
        return spec | {"initContainers": harmless}

    def _gated(self) -> Object:
        target = self.target
        pod = copy_of_member(
            self.own | {"spec": self._template()},
            self.held,
            target,
            self.settings,
            members=gate.PASSED_MEMBERS,
            script_id=gate.PASSED_ID if target.has_start_scripts else "",
        )
        pod["metadata"]["labels"] |= utility_pod.labels_of_run(self.run, self.generation)
        spec = pod["spec"]
        spec["volumes"].append({"name": SCRATCH_VOLUME, "emptyDir": {}})
        for container in spec["containers"]:
            if container["name"] == target.container or self._mounts_data(container):
                container.update(gate.behind_gate(container))
        return pod

    def _utility_container(self, spec: Object, script: str, resources: Object) -> Object:
        """Return the container, with the files that etcd gets. Adds the volumes that the template lacks to `spec`."""
        target = self.target
        etcd = container_in(spec, target.container)
        data = self._data_volume()
        if not data:
            data = f"{PREFIX}data"
            spec["volumes"].append({"name": data, **target.data_volume.source})
        mounts = [
            mount | {"readOnly": True}
            for mount in etcd["volumeMounts"]
            if mount["name"] not in (data, SCRATCH_VOLUME)
            and all(is_outside(mount["mountPath"], ours) for ours in (DATA, SCRATCH))
        ]
        sources = {volume["name"]: volume for volume in utility_pod.certificate_sources(target)}
        for mount in utility_pod.certificate_mounts(target, self.settings):
            if all(mount["mountPath"] != each["mountPath"] for each in mounts):
                renamed = {"name": PREFIX + mount["name"]}
                spec["volumes"].append(sources[mount["name"]] | renamed)
                mounts.append(mount | renamed)
        fields = utility_pod.common_container_fields(target, self.settings)
        if fields["image"] == etcd["image"] and "imagePullPolicy" in etcd:
            fields["imagePullPolicy"] = etcd["imagePullPolicy"]
        return {
            "name": CONTAINER,
            **fields,
            "command": ["/bin/sh", "-c", script],
            "env": [
                *_variables_of_mounts(etcd, mounts),
                *utility_pod.variables_of_guards(self.run),
                *self.credentials,
            ],
            "volumeMounts": [
                {"name": data, "mountPath": DATA},
                {"name": SCRATCH_VOLUME, "mountPath": SCRATCH},
                *mounts,
            ],
            "securityContext": _as_user_of(spec, etcd, fields.get("securityContext") or {}),
            "resources": _with_room_for_snapshot(resources, etcd, target.database_bytes),
        }

    def _image_trial(self) -> Object:
        """Behind an init container, the kubelet would pull etcd's image and resolve its variables after the removal."""
        etcd = container_in(self.own["spec"], self.target.container)
        copied = ("image", "imagePullPolicy", "env", "envFrom", "securityContext", "resources")
        fields = {field: copy.deepcopy(etcd[field]) for field in copied if field in etcd}
        return {"name": f"{PREFIX}image", **fields, "command": version_command(etcd)}

    def _data_volume(self) -> str:
        source = self.target.data_volume.source
        volumes = self.own["spec"]["volumes"]
        return next((each["name"] for each in volumes if utility_pod.has_source(each, source)), "")

    def _mounts_data(self, container: Object) -> bool:
        return any(mount["name"] == self._data_volume() for mount in container.get("volumeMounts") or [])


def _variables_of_mounts(etcd: Object, mounts: list[Object]) -> list[Object]:
    """Return etcd's variables that the paths of these mounts refer to, directly or through other variables."""
    texts = [mount.get("subPathExpr", "") for mount in mounts]
    needed: list[Object] = []
    for variable in reversed(etcd["env"]):
        if any(f"$({variable['name']})" in text for text in texts):
            needed.insert(0, variable)
            texts.append(variable.get("value", ""))
    return needed


def _as_user_of(spec: Object, etcd: Object, context: Object) -> Object:
    """Return the security context with the user that etcd gets in this Pod, which admission may have chosen."""
    of_pod = spec.get("securityContext") or {}
    user = {"runAsUser": of_pod["runAsUser"]} if "runAsUser" in of_pod else {}
    return context | user | (etcd.get("securityContext") or {})


def _with_room_for_snapshot(resources: Object, etcd: Object, database_bytes: int) -> Object:
    """If etcd has a limit of ephemeral storage, the kubelet applies the sum of such limits to the whole Pod."""
    limit = ((etcd.get("resources") or {}).get("limits") or {}).get(STORAGE)
    if limit is None:
        return resources
    return {
        "requests": {STORAGE: "0"} | (resources.get("requests") or {}),
        "limits": (resources.get("limits") or {}) | {STORAGE: str(int(quantity(limit)) + 2 * database_bytes)},
    }
