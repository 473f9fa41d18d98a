"""Reads files of a container image in a running pod. The files are never run."""

from collections.abc import Iterable, Sequence

from replace_etcd.cluster import Object
from replace_etcd.errors import OutcomeUnknown
from replace_etcd.models.advice_text import printable
from replace_etcd.preflight.credentials.certificates import NO_PROGRAM
from replace_etcd.preflight.state import PreflightState

READ_SECONDS = 10
_BY_SHELL = (
    'for file; do [ ! -e "$file" ] || while IFS= read -r line || [ -n "$line" ]; do printf "%s\\n" "$line"; done'
    ' <"$file" || exit; done'
)


class NotRead(Exception):
    """The files may exist, but their text is not known; the message says why."""


class NoReader(NotRead):
    """The image has neither `cat` nor a shell."""


async def read_files(
    state: PreflightState, container: Object, paths: Sequence[str], pods: Iterable[str]
) -> str:
    """Return the text of those files that exist, from the first of the pods that runs the container's image."""
    pod = next((pod for pod in pods if _runs_image(state.pods[pod], container)), None)
    if pod is None:
        raise NotRead(f"no survivor runs {container['image']}")
    for reader in (["cat"], ["sh", "-c", _BY_SHELL, "sh"]):
        try:
            answer = await state.tools.cluster.execute(
                state.namespace, pod, container["name"], [*reader, *paths], seconds=READ_SECONDS
            )
        except OutcomeUnknown as error:
            if NO_PROGRAM not in str(error):
                raise
            continue
        if errors := [line for line in answer.stderr.splitlines() if "No such file" not in line]:
            raise NotRead(printable(errors[0]))
        return answer.stdout
    raise NoReader(f"{container['image']} has neither cat nor sh")


def _runs_image(pod: Object, container: Object) -> bool:
    containers = [*pod["spec"]["containers"], *(pod["spec"].get("initContainers") or [])]
    return any(
        (each["name"], each["image"]) == (container["name"], container["image"]) for each in containers
    )
