"""What a person can do if a check could not be made. The evidence names the request and quotes its error."""

import re

from replace_etcd.kubernetes.kubectl_commands import kubectl
from replace_etcd.models.errors import (
    ClusterError,
    ConnectionLost,
    Forbidden,
    NotSent,
    Unauthenticated,
    Unreachable,
)
from replace_etcd.models.remedy import Remedy

READY = kubectl("", "get", "--raw=/readyz")
OF_WEBHOOK = "failed calling webhook"
OF_KUBELET = re.compile("error dialing backend|/containerLogs/")
"""The API server reports a failing webhook or kubelet as its own error, so these two are told by their text."""
BUSY_FOR_EXEC = re.compile(r"exec was refused with (429|5\d\d)")


def is_busy(error: Exception) -> bool:
    """Whether the API server is overloaded or restarting, or this worker's own rate limit is reached (status 0)."""
    return isinstance(error, ClusterError) and (error.status in (0, 429) or error.status >= 500)


def remedy_for_failed_check(error: Exception) -> Remedy:
    """Return the remedy for the kind of error."""
    if OF_WEBHOOK in str(error):
        remedy = Remedy.of("bring back the admission webhook that the error names")
    elif OF_KUBELET.search(str(error)):
        remedy = Remedy.of("check the kubelet of the pod's node, and the API server's connection to it")
    elif is_busy(error) or isinstance(error, NotSent) or BUSY_FOR_EXEC.search(str(error)):
        remedy = Remedy.of("wait until the API server accepts requests again", READY)
    elif isinstance(error, Unreachable | ConnectionLost):
        remedy = Remedy.of("check the connection to the API server, such as a VPN or a proxy", READY)
    elif isinstance(error, Forbidden):
        remedy = Remedy.of("ask an administrator of the cluster to allow this request")
    elif isinstance(error, Unauthenticated):
        remedy = Remedy.of("renew the credentials")
    else:
        remedy = Remedy.of("remove the cause that the error names")
    return remedy.then_start_again()
