"""Compares what the learner Pod has really got with what the member's own pod gets, before the member is removed.

Admission may treat a Pod by its name, its owner or its creator. The member's own pod later starts on the learner's
files, and its peers know the member by one name, so such a difference would show only after the point of no return.
"""

from urllib.parse import urlsplit

from replace_etcd.cluster import Object
from replace_etcd.kubernetes.pods.new_pod import all_containers
from replace_etcd.kubernetes.shapes.pod_template import container_in
from replace_etcd.runtime.certificates import is_valid_for, names_in

USER = ("runAsUser", "runAsGroup", "fsGroup")
IDENTITY = ("hostname", "subdomain", "serviceAccountName")


def differences_of_user(ours: Object, own: Object, container: str) -> list[str]:
    """Describe how the owner of etcd's files would differ between two admitted pods."""
    return _differences(_user_of(ours, container), _user_of(own, container))


def differences_of_setting(ours: Object, own: Object, container: str) -> list[str]:
    """Describe another name, account or image, and the containers and mounts that only the member's own pod gets."""
    found = _differences(_identity_of(ours, container), _identity_of(own, container))
    names = {each["name"] for each in all_containers(ours["spec"])}
    lacking = [each["name"] for each in own["spec"]["containers"] if each["name"] not in names]
    found += [f"it has no container {name}" for name in lacking]
    unmounted = _mount_paths(own, container) - _mount_paths(ours, container)
    return found + [f"nothing is mounted at {path}" for path in sorted(unmounted)]


def differences_of_certificate(pem: str, file: str, peer_urls: list[str]) -> list[str]:
    """Describe the peer URLs at which the survivors would reject this certificate."""
    names = names_in(pem)
    hosts = [urlsplit(url).hostname or "" for url in peer_urls]
    if not names or any(is_valid_for(names, host) for host in hosts):
        return []
    return [f"its peer certificate {file} is for {', '.join(names)}, not for {', '.join(hosts)}"]


def _user_of(pod: Object, container: str) -> Object:
    of_pod = pod["spec"].get("securityContext") or {}
    context = of_pod | (container_in(pod["spec"], container).get("securityContext") or {})
    return {field: context.get(field) for field in USER}


def _identity_of(pod: Object, container: str) -> Object:
    identity = {field: pod["spec"].get(field) for field in IDENTITY}
    return identity | {"image": container_in(pod["spec"], container)["image"]}


def _mount_paths(pod: Object, container: str) -> set[str]:
    return {mount["mountPath"] for mount in container_in(pod["spec"], container).get("volumeMounts") or []}


def _differences(ours: Object, own: Object) -> list[str]:
    def shown(value: object) -> object:
        return "unset" if value is None else value

    return [
        f"its {field} is {shown(ours[field])} instead of {shown(value)}"
        for field, value in own.items()
        if ours[field] != value
    ]
