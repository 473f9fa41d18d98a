"""The manifest of the Pod that rehearses a member's start script, without a real start; no I/O.

It is the learner Pod with an emptyDir in the place of the member's volume, which gets a copy of the volume's other
files. The wrapper lets the script change no member and no key, and writes down the options that the script gives to
etcd.
"""

import json
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

from replace_etcd.kubernetes.objects import Object, Pod, Volume
from replace_etcd.kubernetes.pods import utility_pod
from replace_etcd.kubernetes.pods.learner_pod import LABEL, MEMBERS_NAME, copy_of_member
from replace_etcd.kubernetes.pods.volume_copy import with_copy
from replace_etcd.kubernetes.pods.wrapper import Wrapper
from replace_etcd.kubernetes.shapes.pod_template import is_outside
from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.settings import Settings

REHEARSED = "replace-etcd/rehearsed"
"""The annotation with the name of the member's pod."""


def rehearsal_pod_name(replica: str) -> str:
    """Return the Pod's name."""
    return f"{replica}-rehearsal"


@dataclass(frozen=True)
class RehearsalPod:
    """Builds the Pod for the pod `own` that the StatefulSet would create."""

    own: Pod
    target: ReplacementTarget
    settings: Settings
    wrapper: Wrapper
    members: str
    labels_of_run: dict[str, str]

    def in_place_of(self, stopped: Pod) -> Pod:
        """Return the Pod with the node, the resources and the DNS name of the stopped pod, like the learner Pod."""
        pod = self._copy(stopped, [volume for volume in self.own.volumes if self._has_data(volume)])
        pod = self.with_files(pod)
        labels = {key: value for key, value in pod.labels.items() if key != LABEL}
        return pod.with_metadata({"labels": labels | self.labels_of_run})

    def with_files(self, pod: Pod) -> Pod:
        """Return the Pod with a copy of the other files on the member's volume."""
        source = self.target.data_volume.source
        data = next((each for each in self.own.volumes if utility_pod.has_source(each, source)), None)
        return with_copy(pod, self.target, data) if data else pod

    def beside_member(self, node: str, owner: Object) -> Pod:
        """Return the Pod for a member whose pod may still serve. It leaves that pod its DNS name, room and claims."""
        target, own = self.target, self.own
        pod = self._copy(
            own, [volume for volume in own.volumes if volume.claim_name or self._has_data(volume)]
        )
        by_annotation = f'''"fieldPath": "metadata.annotations['{REHEARSED}']"'''
        spec: Object = json.loads(json.dumps(pod.spec).replace(MEMBERS_NAME, by_annotation))
        for container in (*spec["containers"], *spec["initContainers"]):
            container |= {"resources": target.resources, "ports": []}
        for field in ("topologySpreadConstraints", "resources"):
            spec.pop(field, None)
        hosts = {urlsplit(url).hostname or "" for url in target.peer_urls} | {f"{own.name}.{own.subdomain}"}
        names = sorted(host for host in hosts if host.startswith(f"{own.name}."))
        spec["hostAliases"] = [*spec.get("hostAliases", []), {"ip": "127.0.0.1", "hostnames": names}]
        spec["affinity"] = utility_pod.node_affinity(node)
        index = {key: value for key, value in own.labels.items() if key.endswith("/pod-index")}
        metadata = {
            "labels": target.pod_labels | self.settings.pod_labels | index | self.labels_of_run,
            "annotations": pod.annotations | {REHEARSED: own.name},
            "ownerReferences": [owner],
        }
        return pod.with_fields({"spec": spec}).with_metadata(metadata)

    def _copy(self, stopped: Pod, emptied: list[Volume]) -> Pod:
        """Copy the member with emptyDirs for `emptied`. Drop a sidecar with the data: it might back up an emptyDir."""
        target, names = self.target, {volume.name for volume in emptied}
        containers = [
            container
            for container in self.own.containers
            if container.name == target.container or not names & {mount.name for mount in container.mounts}
        ]
        volumes = [
            {"name": volume.name, "emptyDir": {}} if volume.name in names else volume.json
            for volume in self.own.volumes
        ]
        pod = copy_of_member(
            self.own.with_containers(containers).with_spec({"volumes": volumes}),
            stopped,
            target,
            self.settings,
            members=self.members,
            script_id=self.wrapper.member_id if target.has_start_scripts else "",
            wrapper=replace(self.wrapper, rehearses=True),
        )
        return pod.with_metadata({"name": rehearsal_pod_name(self.own.name)})

    def _has_data(self, volume: Volume) -> bool:
        """Whether the member's files can be reached through this volume."""
        data = self.target.data_volume
        if isinstance(data, HostPath):
            path = volume.host_path
            return bool(path) and not (is_outside(data.path, path) and is_outside(path, data.path))
        return volume.claim_name == self.target.claim
