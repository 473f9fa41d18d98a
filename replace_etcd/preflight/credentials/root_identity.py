"""Preflight: plans a client Pod with root's credentials, if etcd requires authentication and its pods lack them.

The client Pod is only planned here. If etcd even denies the members' status, `preflight/trial_client.py` starts such
a Pod for the preflight.
"""

from replace_etcd.diagnosis.remedies import ASK_FOR_SECRET, SECRET_SETTING
from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.shapes.etcdctl_access import POD
from replace_etcd.models.target import Survivor
from replace_etcd.observation.access import client_secrets
from replace_etcd.preflight.state import PreflightState

PROBE_SECONDS = 3.0
NO_ENDPOINT = (
    "a separate client Pod cannot administer etcd, because the members advertise no client URLs that contain their"
    " pod names: give the etcd pods a certificate with the common name root"
)


def check_client_secret(state: PreflightState) -> None:
    """Refuse if the request names a client Secret that the worker's settings do not allow."""
    wanted, allowed = state.request.client_secret, client_secrets(state.objects, state.tools.settings)[0]
    if wanted and wanted not in allowed:
        evidence = f"Secret {wanted} may not be mounted; allowed Secrets: {', '.join(allowed) or 'none'}"
        way_out = f"add the Secret to the setting {SECRET_SETTING}, a list with commas"
        state.findings.refuse("client Secret", evidence, way_out)


def choose_client_secret(state: PreflightState) -> str:
    """Choose the Secret of the request, of an unfinished replacement, or the default; return the remedy, or ""."""
    allowed, default = client_secrets(state.objects, state.tools.settings)
    begun = state.begun.client_secret if state.begun else ""
    secret = state.request.client_secret or begun or default
    if secret not in allowed:
        if not allowed:
            return ASK_FOR_SECRET
        return f"choose the Secret with root's credentials with --client-secret: {', '.join(allowed)}"
    state.client_secret, state.client_password_key = secret, allowed[secret]
    return ""


def plan_client_pod(state: PreflightState) -> str:
    """Choose the client Pod's Secret and endpoint; return "" on success, otherwise the remedy."""
    endpoint = endpoint_of_each(state.survivors)
    if way_out := choose_client_secret(state) if endpoint else NO_ENDPOINT:
        return way_out
    state.client_endpoint, secret = endpoint, state.client_secret
    evidence = (
        f"authentication is on, and the etcd pods lack root's credentials: a client Pod with Secret {secret} will"
        " administer etcd, and will compare the survivors' hashkv before the member is removed"
    )
    state.findings.ok("authentication", evidence)
    return ""


async def choose_client_endpoint(state: PreflightState) -> None:
    """A trial: if the members advertise several client URLs, choose the first at which one survivor reaches another."""
    patterns = _client_url_patterns(state.survivors)
    if not state.client_secret or state.trial_client or len(patterns) < 2:
        return
    asking, asked = state.survivors[0], state.survivors[-1]
    failures = []
    for pattern in patterns:
        url = pattern.replace(POD, asked.pod)
        try:
            await Survivors(state.tools).status(state, asking.pod, endpoint=url, seconds=PROBE_SECONDS)
        except CommandFailed as error:
            failures.append(f"{url}: {error}")
        else:
            state.client_endpoint = pattern
            return
    evidence = f"{asking.pod} reaches no client URL of {asked.pod}: {'; '.join(failures)}"
    state.findings.warn("client URLs", f"{evidence}; the client Pod tries the first URL before the removal")


def endpoint_of_each(survivors: list[Survivor]) -> str:
    """Return the URL at which other pods reach a member, with `{pod}` for its pod; empty if there is none."""
    return next(iter(_client_url_patterns(survivors)), "")


def _client_url_patterns(survivors: list[Survivor]) -> list[str]:
    """Return the client URLs that every survivor advertises with the name of its own pod."""
    of_each = [
        [url.replace(each.pod, POD) for url in each.client_urls] for each in survivors if each.client_urls
    ]
    first = of_each[0] if of_each else []
    return [pattern for pattern in first if POD in pattern and all(pattern in other for other in of_each)]
