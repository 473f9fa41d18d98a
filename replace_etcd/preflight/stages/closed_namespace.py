"""Recognises a namespace in which this identity may do nothing, which usually is a mistyped name.

The API server authorizes a request before it looks for the namespace, so a typo gives a 403 for every request. Those
errors, and a list of the missing permissions, would only hide the cause.
"""

from replace_etcd.models.errors import Forbidden, ReplacementError
from replace_etcd.models.invalid import did_you_mean
from replace_etcd.models.plan import Check
from replace_etcd.models.remedy import Remedy
from replace_etcd.observation.lookup import namespace_exists
from replace_etcd.observation.permissions import Right, missing_rights
from replace_etcd.steps.toolbox import Toolbox

NAME = "namespace"
CORRECT = Remedy.of("correct the name of the namespace")


async def refuse_closed_namespace(tools: Toolbox, namespace: str) -> Check | None:
    """Refuse a namespace in which this identity has no basic permission, unless the namespace is known to exist."""
    basic = [
        Right("get", "apps", "statefulsets", namespace=namespace, name=tools.settings.stateful_set),
        Right("get", "", "pods", namespace=namespace),
        Right("create", "", "pods", "exec", namespace=namespace),
    ]
    try:
        if len(await missing_rights(tools, basic)) < len(basic):
            return None
    except ReplacementError:  # the usual checks report an API server that cannot be asked
        return None
    near = did_you_mean(namespace, set(tools.settings.namespaces) - {namespace})
    try:
        exists = await namespace_exists(tools, namespace)
    except Forbidden:
        return _refuse_unknown(tools, namespace, near)
    except ReplacementError:
        return None
    return None if exists else Check.refuse(NAME, f"there is no namespace {namespace}{near}", CORRECT)


def _refuse_unknown(tools: Toolbox, namespace: str, near: str) -> Check:
    who = "you have" if tools.temporal.owner else "the worker has"
    evidence = f"{who} no access to the namespace {namespace}, which may not exist{near}"
    grant = "if the name is right, grant the permissions for an etcd in that namespace"
    return Check.refuse(NAME, evidence, Remedy.of("check the name of the namespace").otherwise(grant))
