"""Observes what is left in the namespace after a preflight, because a run may end there and say "nothing was changed".

The deletion of a trial Pod can fail, and a creation without an answer can succeed. So the Pods are listed.
"""

import asyncio

from replace_etcd.kubernetes.cluster import CONFIG_MAP, POD
from replace_etcd.kubernetes.drill_pod import is_of_drill
from replace_etcd.kubernetes.pods import trial_pod
from replace_etcd.models.errors import Forbidden, ReplacementError
from replace_etcd.runtime.gather import gather
from replace_etcd.steps.toolbox import Toolbox

ANSWER_SECONDS = 5.0
UNKNOWN = "it is not known whether a trial Pod or the changes of an unfinished replacement are left"


async def what_remains(tools: Toolbox, namespace: str) -> list[str]:
    """Describe the trial Pods that still exist, and an unfinished replacement."""
    try:
        async with asyncio.timeout(ANSWER_SECONDS):
            return await _objects_of_runs(tools, namespace)
    except (ReplacementError, TimeoutError) as error:
        return [f"{UNKNOWN}: {str(error) or 'the API server has not answered'}"]


async def _objects_of_runs(tools: Toolbox, namespace: str) -> list[str]:
    cluster = tools.cluster
    try:
        trials, record = await gather(
            cluster.find(POD, namespace, labels=trial_pod.LABEL),
            cluster.get(CONFIG_MAP, tools.settings.record, namespace),
        )
    except Forbidden:
        if await cluster.permitted("create", "", POD.plural, namespace):
            raise
        return []  # the preflight cannot have created a Pod
    left = [f"the trial Pod {namespace}/{pod.name} still exists" for pod in trials if not is_of_drill(pod)]
    if record:
        left.append(
            f"a replacement is unfinished, and its changes are in ConfigMap {namespace}/{record.name}"
        )
    return left
