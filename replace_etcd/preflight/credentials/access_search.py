"""The `etcdctl` options to try after the most likely options have failed. No I/O.

Each error can reveal something that the pod template does not show: a program that the image lacks, or a variable that
comes from a Secret or from the image. So the candidates are derived again after every attempt.
"""

from collections.abc import Iterable, Iterator

from replace_etcd.cluster import Object
from replace_etcd.etcd.etcdctl import etcdctl
from replace_etcd.kubernetes.shapes.etcdctl_access import DOCUMENTED, accesses, conflicts_in, without_env
from replace_etcd.models.target import EtcdctlAccess
from replace_etcd.settings import Settings

NO_ENV, NO_SHELL = '"env": executable file not found', '"sh": executable file not found'


class AccessSearch:
    """Yields each candidate once. The caller passes the errors of a failed attempt to `failed_with`."""

    def __init__(self, container: Object, settings: Settings, namespace: str, errors: Iterable[str]) -> None:
        """`errors` are those of the first attempt, which used the first of `accesses`."""
        self._container, self._settings, self._namespace = container, settings, namespace
        self._errors = list(errors)
        self._tried = [_command(accesses(container, settings, namespace)[0])]

    def __iter__(self) -> Iterator[EtcdctlAccess]:
        while found := self.untried(most=1):
            yield from found

    def untried(self, most: int | None = None) -> list[EtcdctlAccess]:
        """Return the candidates that were not returned before, the most promising first."""
        found: list[EtcdctlAccess] = []
        for access in other_accesses(
            self._container, self._settings, self._namespace, "\n".join(self._errors)
        ):
            if len(found) != most and _command(access) not in self._tried:
                self._tried.append(_command(access))
                found.append(access)
        return found

    def failed_with(self, errors: Iterable[str]) -> None:
        """Record the errors of the last attempt."""
        self._errors += errors


def other_accesses(container: Object, settings: Settings, namespace: str, said: str) -> list[EtcdctlAccess]:
    """Return the etcdctl options that can still work after the errors in `said`, the most promising first."""
    seen = conflicts_in(said)
    found = accesses(container, settings, namespace)
    if NO_SHELL in said:  # sh is needed only to log in; a certificate is enough to read the status
        found = [access.model_copy(update={"logs_in_as_root": False}) for access in found]
    cleared = [each.model_copy(update={"clear": list(dict.fromkeys([*each.clear, *seen]))}) for each in found]
    if NO_ENV in said:
        bare = [each for access in found if not (each := without_env(access, container, seen)).clear]
        if NO_SHELL in said:
            return bare
        # Variables for the TLS files cost nothing. Those for endpoint and timeouts are used only without a shell.
        with_files = [each for each in bare if set(each.already_set) <= set(DOCUMENTED)]
        return [*with_files, *(each.model_copy(update={"by_shell": True}) for each in cleared)]
    if seen or NO_SHELL in said:
        return cleared
    first, *others = found
    # "x509" means that the client rejected the server's certificate. A server that rejects the client's disconnects.
    other_endpoint_first = "x509" in said
    return sorted(others, key=lambda access: (access.cert == first.cert) is not other_endpoint_first)


def _command(access: EtcdctlAccess) -> list[str]:
    """Return the command line, which is the same for candidates that differ only in options that variables set."""
    return etcdctl([], access, endpoint=access.endpoint, seconds=1)
