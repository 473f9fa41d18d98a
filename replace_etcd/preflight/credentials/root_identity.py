"""Preflight: plans a client Pod with root's credentials, if etcd requires authentication and its pods lack them.

The client Pod is only planned here. If etcd even denies the members' status, `preflight/trials/client_pod.py` starts
such a Pod for the preflight.
"""

from dataclasses import replace

from replace_etcd.diagnosis.advice.outside_template import (
    ASK_FOR_SECRET,
    LOGIN_FAILED,
    SECRET_SETTING,
    SET_PASSWORD,
)
from replace_etcd.etcd.command_results import denial_in, error_message
from replace_etcd.etcd.health import ClusterHealth
from replace_etcd.kubernetes.cluster import CommandResult
from replace_etcd.kubernetes.shapes.etcdctl_access import POD
from replace_etcd.models.commands import ours
from replace_etcd.models.plan import Check, introduced
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.target import Survivor
from replace_etcd.observation.access import client_secrets
from replace_etcd.observation.value import Observation
from replace_etcd.preflight.facts import Judged, Manifest, RootClient, Unfinished
from replace_etcd.settings import Settings

AUTHENTICATION = "authentication"
NO_ANSWER = Remedy.of(
    "find out why these members report their status but fail this command"
).then_start_again()
START_INSTEAD = Remedy.of(
    [
        "run ",
        ours("start", require_approval=True),
        " with the same options",
    ],
    why="that command asks etcd from the client Pod and shows the plan. It changes nothing until the plan is approved",
)
REPAIR_POD = (
    Remedy.of("check that the Secret exists and has root's credentials")
    .then("check that Pods of this namespace may start, and may reach etcd's client port")
    .then_start_again()
)
NO_ENDPOINT = Remedy.of(
    "give the etcd pods a certificate with the common name root",
    why="a separate client Pod cannot administer etcd, because the members advertise no client URLs that"
    " contain their pod names",
)
IS_ON = "authentication is on"


def check_client_secret(manifest: Manifest, wanted: str | None, settings: Settings) -> list[Check]:
    """Refuse if the request names a client Secret that the worker's settings do not allow."""
    allowed, _ = client_secrets(manifest.objects, settings)
    if not wanted or wanted in allowed:
        return []
    evidence = f"Secret {wanted} may not be mounted; allowed Secrets: {', '.join(allowed) or 'none'}"
    remedy = f"add the Secret to the comma-separated list in {SECRET_SETTING}"
    return [Check.refuse("client Secret", evidence, remedy)]


def choose_client_secret(
    observed: Observation, wanted: str | None, unfinished: Unfinished, settings: Settings
) -> RootClient | Remedy:
    """Choose the Secret of the request, of an unfinished replacement, or the default; otherwise return the remedy."""
    allowed, default = client_secrets(observed, settings)
    begun = unfinished.target.client_secret if unfinished.target else ""
    secret = wanted or begun or default
    if secret in allowed:
        return RootClient(secret, allowed[secret])
    if not allowed:
        return Remedy.of(ASK_FOR_SECRET)
    return Remedy.of(
        "choose the Secret with root's credentials with --client-secret",
        why=f"the allowed Secrets are {', '.join(allowed)}",
    )


def refuse_without_secret(health: ClusterHealth, remedy: Remedy) -> Check:
    """Refuse because members deny their status, and no Secret has root's credentials."""
    evidence = _describe_denial(health)
    is_wrong_password = any(LOGIN_FAILED in said for said in health.denied.values())
    return Check.refuse(
        AUTHENTICATION, evidence, SET_PASSWORD if is_wrong_password else remedy.because(IS_ON)
    )


def refuse_without_client_pod(health: ClusterHealth, client: RootClient, *problems: str) -> Check:
    """Refuse because members deny their status and the client Pod has `problems`; a dry run passes no problems."""
    pod = f"a client Pod with Secret {client.secret}"
    denial = _describe_denial(health)
    if not problems:
        needs_pod = f"only {pod} can examine the members, and a plan creates no Pod"
        return Check.refuse(AUTHENTICATION, [denial, needs_pod], START_INSTEAD)
    remedy = SET_PASSWORD if any(LOGIN_FAILED in said for said in problems) else REPAIR_POD
    return Check.refuse(AUTHENTICATION, [denial, *introduced(f"{pod} cannot ask either", problems)], remedy)


def _describe_denial(health: ClusterHealth) -> str:
    said = "; ".join(dict.fromkeys(health.denied.values()))
    return f"etcd runs in {', '.join(health.denied)}, but denies its status to etcdctl there ({said})"


def running_client(observed: Observation, chosen: RootClient | Remedy) -> RootClient:
    """Return the credentials of the preflight's client Pod; an empty `RootClient` if no such Pod runs."""
    if observed.trial_client is None or isinstance(chosen, Remedy):
        return RootClient()
    return replace(chosen, endpoint=observed.trial_client.access.endpoint, is_running=True)


def check_administration(
    user_list: CommandResult, client: RootClient, chosen: RootClient | Remedy, survivors: list[Survivor]
) -> Judged[RootClient]:
    """Check that the preflight's etcdctl may administer etcd; if not, plan a client Pod with the `chosen` Secret.

    With authentication on, only root can remove, add and hash members. `user list` is the test on 3.4 to 3.7: it needs
    the same permission, and changes nothing. (`auth status` is newer, and only root may call it.)
    """
    said = error_message(user_list.stderr)
    if user_list.exit_code == 0:
        evidence = "etcdctl may administer etcd: authentication is off, or etcdctl has root's certificate or password"
        if client.is_running:
            evidence = f"authentication is on: a client Pod with Secret {client.secret} may administer etcd"
        return Judged(client, [Check.ok(AUTHENTICATION, evidence)])
    if not denial_in(said):
        evidence = f"could not determine whether etcdctl may administer etcd: {said}"
        return Judged(client, [Check.refuse(AUTHENTICATION, evidence, NO_ANSWER)])
    if client.is_running:
        evidence = f"Secret {client.secret} does not let etcdctl administer etcd: {said}"
        return Judged(client, [Check.refuse(AUTHENTICATION, evidence, ASK_FOR_SECRET)])
    endpoint = endpoint_of_each(survivors)
    if not endpoint or isinstance(chosen, Remedy):
        evidence = f"etcdctl in the etcd pods may not administer etcd: {said}"
        remedy = chosen if endpoint and isinstance(chosen, Remedy) else NO_ENDPOINT
        return Judged(client, [Check.refuse(AUTHENTICATION, evidence, remedy.because(IS_ON))])
    evidence = (
        f"authentication is on, and the etcd pods lack root's credentials: a client Pod with Secret {chosen.secret}"
        " will administer etcd, and will compare the survivors' data before the member is removed"
    )
    return Judged(replace(chosen, endpoint=endpoint), [Check.ok(AUTHENTICATION, evidence)])


def endpoint_of_each(survivors: list[Survivor]) -> str:
    """Return the URL at which other pods reach a member, with `{pod}` for its pod; empty if there is none."""
    return next(iter(client_url_patterns(survivors)), "")


def client_url_patterns(survivors: list[Survivor]) -> list[str]:
    """Return the client URLs that every survivor advertises with the name of its own pod."""
    patterns = [
        [url.replace(each.pod, POD) for url in each.client_urls] for each in survivors if each.client_urls
    ]
    first = patterns[0] if patterns else []
    return [pattern for pattern in first if POD in pattern and all(pattern in other for other in patterns)]
