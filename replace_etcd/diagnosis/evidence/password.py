"""Recognises an etcd that rejects the password of its own pods, as after a reinstallation over old claims. No I/O."""

from collections.abc import Sequence
from datetime import datetime, timedelta

from replace_etcd.diagnosis.evidence.pod import events_about
from replace_etcd.diagnosis.evidence.quoting import quoted
from replace_etcd.diagnosis.observation.value import MemberEvidence, Observation
from replace_etcd.etcd.etcdctl import PASSWORD_REJECTED, denial_in
from replace_etcd.kubernetes.objects import Event, Probe
from replace_etcd.kubernetes.shapes import probes
from replace_etcd.kubernetes.shapes.credentials import may_have_password, password_source
from replace_etcd.kubernetes.shapes.etcdctl_access import ROOT_PASSWORD, credentials_of
from replace_etcd.models.commands import ours
from replace_etcd.models.remedy import Remedy

LOGIN_IS_UNTRIED = (
    "Every member answers, but it is not known whether etcd accepts root's password from the pods."
)
RECENTLY = timedelta(minutes=10)
"""Twice the kubelet's longest back-off, during which no probe runs."""


def wrong_password(observed: Observation) -> tuple[str, Remedy] | None:
    """Return the evidence that etcd rejects the password of its pods, and the remedy; None without such evidence."""
    pods = [member.name for member in observed.members if _is_rejected(member, observed)]
    if not pods:
        return None
    said = quoted(f"etcdserver: {PASSWORD_REJECTED}")
    evidence = (
        f"etcd rejects the password that {', '.join(pods)} {'has' if len(pods) == 1 else 'have'} for root"
        f" ({said}). The data keeps root's password, and a new Secret does not change that password."
    )
    return evidence, remedy_to_set_password(observed)


def remedy_to_set_password(observed: Observation) -> Remedy:
    """Return the remedy that runs `recover`, because only that command can act as root without the old password."""
    command = ours("recover", user_cluster=observed.namespace, stateful_set=observed.name)
    if not may_have_password(observed.container):
        return Remedy.of(
            "set REPLACE_ETCD_CLIENT_SECRET to the password's Secret, as NAME/KEY",
            why="no known variable of the pods has the password",
        ).then("set root's password from that Secret", command)
    source = password_source(observed.stateful_set.template, observed.container)
    why = "nothing is restored, and the old password is usually not needed"
    return Remedy.of(f"set root's password from {source}", command, why=why)


def untried_password(observed: Observation, said: Sequence[str]) -> Remedy | None:
    """Return how to try the pods' password, if etcd wants a login, and the image has no shell to pass the password."""
    if (
        not (_has_password(observed) and any(map(denial_in, said)) and observed.etcdctl)
        or observed.etcdctl.logs_in_as_root
    ):
        return None
    return remedy_to_try_password(observed)


def may_reject_its_clients(observed: Observation) -> bool:
    """Whether authentication is on, and neither etcdctl nor a probe has tried the password of the pods.

    Up to release 3.5, members give their status without a login, so they look healthy with a wrong password, too.
    """
    has_login = observed.etcdctl and observed.etcdctl.logs_in_as_root
    is_probed = any(
        _may_log_in(observed.container.probe(name)) for name in (probes.READINESS, probes.LIVENESS)
    )
    wants_login = denial_in(observed.majority.why_no_hashes) and _has_password(observed)
    return bool(wants_login) and not (has_login or is_probed)


def _has_password(observed: Observation) -> bool:
    return any(variable.name in ROOT_PASSWORD for variable in credentials_of(observed.container))


def _may_log_in(probe: Probe) -> bool:
    """A script may log in. etcdctl itself needs the flag, because it does not read the variable of root's password."""
    program, *arguments = probe.command or [""]
    return (
        any(word.startswith("--user") for word in arguments) if program.endswith("etcdctl") else bool(program)
    )


def remedy_to_try_password(observed: Observation) -> Remedy:
    """Return the recovery that tries root's password from a client Pod."""
    source = password_source(observed.stateful_set.template, observed.container)
    return Remedy.of(
        "let a recovery try the password, if etcd does not work",
        ours("recover", user_cluster=observed.namespace, stateful_set=observed.name),
    ).because(
        "the members run, but etcdctl cannot read root's password in their pods",
        f"a recovery tries the password of {source}, and sets that password only if etcd rejects it",
        "the recovery then asks the members as root from a client Pod, and names any other cause",
    )


def _is_rejected(member: MemberEvidence, observed: Observation) -> bool:
    """A member that a probe keeps restarting seldom answers, so the probe's output in the Events counts, too."""
    if member.answer and PASSWORD_REJECTED in member.answer.words:
        return True
    has_logged_in = bool(observed.statuses and observed.etcdctl and observed.etcdctl.logs_in_as_root)
    if has_logged_in or member.is_ready:
        return False
    return any(
        PASSWORD_REJECTED in event.message and _is_recent(event, observed.now)
        for event in events_about(member, member.container)
    )


def _is_recent(event: Event, now: datetime) -> bool:
    seen = event.last_observed_time or event.last_timestamp
    return not seen or now - datetime.fromisoformat(seen) <= RECENTLY
