"""Compares what the learner Pod has really got with what the member's own pod gets, before the member is removed.

Admission may treat a Pod by its name, its owner or its creator. The member's own pod later starts on the learner's
files, and its peers know the member by one name, so such a difference would show only after the point of no return.
"""

from urllib.parse import urlsplit

from replace_etcd.kubernetes.objects import Object, Pod
from replace_etcd.runtime.certificates import is_valid_for, names_in

USER = ("runAsUser", "runAsGroup", "fsGroup")
IDENTITY = ("hostname", "subdomain", "serviceAccountName")


def differences_of_user(ours: Pod, own: Pod, container: str) -> list[str]:
    """Describe how the user and groups of the learner Pod (`ours`) differ from those of the member's `own` pod."""
    return _differences(_user_of(ours, container), _user_of(own, container))


def differences_of_setting(ours: Pod, own: Pod, container: str) -> list[str]:
    """Describe how the learner Pod (`ours`) differs from the `own` pod in identity, image, containers and mounts."""
    differences = _differences(_identity_of(ours, container), _identity_of(own, container))
    names = {present.name for present in ours.all_containers}
    lacking = [name for name in own.container_names if name not in names]
    differences += [f"it has no container {name}" for name in lacking]
    unmounted = _mount_paths(own, container) - _mount_paths(ours, container)
    return differences + [f"nothing is mounted at {path}" for path in sorted(unmounted)]


def differences_of_certificate(pem: str, file: str, peer_urls: list[str]) -> list[str]:
    """Describe the peer URLs at which the survivors would reject this certificate."""
    names = names_in(pem)
    hosts = [urlsplit(url).hostname or "" for url in peer_urls]
    if not names or any(is_valid_for(names, host) for host in hosts):
        return []
    return [f"its peer certificate {file} is for {', '.join(names)}, not for {', '.join(hosts)}"]


def _user_of(pod: Pod, container: str) -> Object:
    context = pod.container_spec(container).security_context
    return dict.fromkeys(USER) | pod.security_context.only(*USER) | context.only(*USER)


def _identity_of(pod: Pod, container: str) -> Object:
    identity = dict.fromkeys(IDENTITY) | pod.spec_fields(*IDENTITY)
    return identity | {"image": pod.container_spec(container).image}


def _mount_paths(pod: Pod, container: str) -> set[str]:
    return {mount.path for mount in pod.container_spec(container).mounts}


def _differences(ours: Object, own: Object) -> list[str]:
    def shown(value: object) -> object:
        return "unset" if value is None else value

    return [
        f"its {field} is {shown(ours[field])} instead of {shown(value)}"
        for field, value in own.items()
        if ours[field] != value
    ]
