"""Compares peer URLs as the cluster's DNS resolves them, for the diagnosis and for a recovery. No I/O."""

from dataclasses import dataclass
from typing import Self
from urllib.parse import urlsplit

from replace_etcd.kubernetes.objects import StatefulSet


@dataclass(frozen=True)
class DnsNames:
    """The DNS names of a StatefulSet's pods: `POD.SERVICE.NAMESPACE.svc.DOMAIN`, or a beginning of that."""

    service: str
    namespace: str

    @classmethod
    def of(cls, stateful_set: StatefulSet) -> Self:
        """Return the names that the pods have now."""
        return cls(stateful_set.service_name, stateful_set.namespace)

    def is_same_host(self, url: str, other: str) -> bool:
        """Whether two URLs name the same host for a pod of this namespace, as `a.etcd` and `a.etcd.NAMESPACE` do."""
        return all(a == b for a, b in zip(self._labels(url), self._labels(other), strict=False))

    def reaches(self, listed: str, advertised: str) -> bool:
        """Whether one of the listed URLs is one of the advertised URLs."""
        pairs = ((old, new) for old in listed.split(",") for new in advertised.split(","))
        return any(
            scheme_and_port(old) == scheme_and_port(new) and self.is_same_host(old, new) for old, new in pairs
        )

    def is_of_other_pod(self, url: str, pod: str) -> bool:
        """Whether the URL has the full name of a pod, and that is not this pod."""
        labels = self._labels(url)
        return labels[3:4] == ["svc"] and labels[:3] != [pod, self.service, self.namespace]

    def moved_to(self, url: str, pod: str) -> str:
        """If the URL names another pod, return it with this pod's DNS name instead. Return any other URL unchanged."""
        if not self.is_of_other_pod(url, pod):
            return url
        return url.replace(".".join(self._labels(url)[:3]), f"{pod}.{self.service}.{self.namespace}", 1)

    def _labels(self, url: str) -> list[str]:
        """Return the DNS labels of the first URL's host; `POD.SERVICE` gets this namespace appended.

        A pod's name alone resolves only in that pod, so it is no beginning of the pod's DNS name.
        """
        labels = (urlsplit(url.partition(",")[0]).hostname or "").rstrip(".").split(".")
        return labels if len(labels) > 2 else [*labels, self.namespace if labels[1:] else ""]


def scheme_and_port(url: str) -> tuple[str, str]:
    """Return the parts of a URL besides its host."""
    parts = urlsplit(url)
    return parts.scheme, parts.netloc.rpartition(":")[2]
