"""Holds every request that a worker sends through a lab's proxy against the permissions of every installation.

Those workers are administrators, and run every procedure with its faults and its rollback. So they also send the
requests that a worker leaves out in silence if it lacks the permission, which no refusal would reveal.
"""

import re
from dataclasses import astuple
from functools import cache
from urllib.parse import parse_qsl, urlsplit

from lab.fixture.names import NAMESPACE
from replace_etcd.diagnosis.observation.permissions import Right
from tests.support.rights.installations import CHART, GKE_CHART, PROCESS, TENANT, allows, installations
from tests.support.suite import ledger

KIND = "request"
PATH = re.compile(
    r"/(?:api|apis/(?P<group>[^/]+))/[^/]+(?:/namespaces/(?P<namespace>[^/]+))?"
    r"/(?P<resource>[^/]+)(?:/(?P<name>[^/]+))?(?:/(?P<subresource>[^/]+))?"
)
VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch", "DELETE": "delete"}
NAMES_ON_GKE = {"statefulsets": "kube-etcd", "poddisruptionbudgets": "kube-etcd-pdb"}
"""The installations for GKE on-prem are restricted to these names, which the lab's other shapes do not have."""

ELSEWHERE = rf"\((?!namespace {NAMESPACE}\)).*"
NEVER_GRANTED = (
    r"(get|list) secrets .*",  # only for hints; the threat model promises that a worker reads no Secret
    r"list storageclasses .*",  # only to name the classes that exist
    r"list configmaps .*\(cluster-wide\)",  # the janitor, unless REPLACE_ETCD_NAMESPACES is set
    rf"get configmaps kube-etcd-replacement\S* {ELSEWHERE}",  # a node's holder that another worker serves
)
ONLY_FOR_OTHER_PRODUCTS = r"list networkpolicies .*"
LEFT_OUT = {
    CHART: (rf"(list pods|watch pods|create pods/eviction) {ELSEWHERE}", "get onpremuserclusters .*"),
    TENANT: (f".* {ELSEWHERE}",),
    GKE_CHART: (ONLY_FOR_OTHER_PRODUCTS,),
    PROCESS: (ONLY_FOR_OTHER_PRODUCTS,),
}
"""What an installation does without on purpose, such as the drain with `drainNodes=false`."""


def right_of(method, target):
    """Return the permission that a request needs; None if every identity may send the request."""
    url = urlsplit(target)
    path = PATH.fullmatch(url.path)
    if path is None or path["resource"].startswith("selfsubject"):
        return None
    query, resource = dict(parse_qsl(url.query)), path["resource"]
    read = "watch" if "watch" in query else "get" if path["name"] else "list"
    name = path["name"] or query.get("fieldSelector", "").partition("metadata.name=")[2]
    if name and resource not in ("configmaps", "onpremuserclusters"):
        name = NAMES_ON_GKE.get(resource, "")
    verb = VERBS.get(method, read)
    return Right(verb, path["group"] or "", resource, path["subresource"] or "", path["namespace"], name)


def note_request(call):
    """A watcher of the proxy."""
    if right := right_of(call.method, call.path):
        _note_once(right)


@cache
def _note_once(right):
    ledger.note(KIND, *astuple(right))


def used_rights():
    return {Right(*values) for values in ledger.read(KIND)}


def not_granted(used):
    """Return a line for each used permission that an installation lacks."""
    return sorted(
        f"{name} does not grant {right}"
        for name, granted in installations().items()
        for right in used
        if not allows(granted, right)
        and not any(re.fullmatch(pattern, str(right)) for pattern in (*NEVER_GRANTED, *LEFT_OUT[name]))
    )
