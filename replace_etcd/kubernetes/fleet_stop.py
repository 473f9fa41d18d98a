"""The emergency stop for all replacements, without a redeployment: while a ConfigMap exists, no member is removed.

`kubectl create configmap -n kube-system replace-etcd-stop --from-literal=reason=...` sets the stop; deleting the
ConfigMap lifts it.
"""

from replace_etcd.kubernetes.cluster import CONFIG_MAP
from replace_etcd.models.errors import Forbidden
from replace_etcd.runs.toolbox import Toolbox


async def stop_reason(tools: Toolbox) -> str | None:
    """Return the message of the emergency stop; None if the stop ConfigMap does not exist.

    A shared worker always obeys the stop. In local mode, a person who may not read the ConfigMap is not stopped.
    """
    namespace, _, name = tools.settings.stop_config_map.partition("/")
    try:
        found = await tools.cluster.get(CONFIG_MAP, name, namespace)
    except Forbidden:
        if not tools.temporal.owner:
            raise
        return None
    if found is None:
        return None
    reason = found.data.get("reason", "").strip()
    return f"ConfigMap {namespace}/{name} stops every replacement: {reason or 'no reason given'}"
