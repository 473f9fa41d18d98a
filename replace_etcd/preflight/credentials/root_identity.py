"""Preflight: plans a client Pod with root's credentials, if etcd requires authentication and its pods lack them.

The client Pod is only planned here. If etcd even denies the members' status, `preflight/trial_client.py` starts such
a Pod for the preflight.

Permission to start a replacement must not allow mounting an arbitrary Secret, so the request can only choose among the
Secrets that the settings allow.
"""

from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.shapes.known_shapes import client_secret
from replace_etcd.models.target import Survivor
from replace_etcd.preflight.state import PreflightState

POD = "{pod}"
PROBE_SECONDS = 3.0
SETTING = "REPLACE_ETCD_CLIENT_SECRET"
ASK_FOR_SECRET = (
    f"set {SETTING} to the Secret with root's certificate and key (tls.crt and tls.key), or to NAME/KEY for root's"
    " password"
)
NO_ENDPOINT = (
    "a separate client Pod cannot administer etcd, because the members advertise no client URLs that contain their"
    " pod names: give the etcd pods a certificate with the common name root"
)


def check_client_secret(state: PreflightState) -> None:
    """Refuse if the request names a client Secret that the worker's settings do not allow."""
    wanted, allowed = state.request.client_secret, _allowed_secrets(state)
    if wanted and wanted not in allowed:
        evidence = (
            f"this worker may not mount Secret {wanted}; allowed Secrets: {', '.join(allowed) or 'none'}"
        )
        way_out = f"add the Secret to the worker's setting {SETTING}, which takes several names, separated by commas"
        state.findings.refuse("client Secret", evidence, way_out)


def choose_client_secret(state: PreflightState) -> str:
    """Choose the client Pod's Secret; return "" on success, otherwise the remedy.

    The Secret comes from the request, the settings or a known product.
    """
    allowed = _allowed_secrets(state)
    secret = state.request.client_secret or _default_secret(state)
    if secret not in allowed:
        return (
            f"choose the Secret with root's credentials with --client-secret: {', '.join(allowed)}"
            if allowed
            else ASK_FOR_SECRET
        )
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


def _allowed_secrets(state: PreflightState) -> dict[str, str]:
    """Map each Secret that the client Pod may mount to the key of root's password, or to "" if it has a certificate."""
    entries = [_secret_of_product(state), *state.tools.settings.client_secrets]
    return dict(_name_and_key(state, entry) for entry in entries if entry)


def _default_secret(state: PreflightState) -> str:
    """Return the Secret to use if the request names none.

    In order of preference: the Secret of the unfinished replacement, the only Secret in the settings, or the Secret of
    a known product.
    """
    if state.record and state.record.target and state.record.target.client_secret:
        return state.record.target.client_secret
    of_settings = state.tools.settings.client_secrets
    entry = of_settings[0] if len(of_settings) == 1 else _secret_of_product(state)
    return _name_and_key(state, entry)[0]


def _secret_of_product(state: PreflightState) -> str:
    return client_secret(state.stateful_set, state.etcd_container)


def _name_and_key(state: PreflightState, entry: str) -> tuple[str, str]:
    name, _, key = entry.replace("{stateful_set}", state.stateful_set_name).partition("/")
    return name, key


async def choose_client_endpoint(state: PreflightState) -> None:
    """If the members advertise several client URLs, choose the first at which one survivor reaches another."""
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
