"""Decides whether and how a recovery gives root the Secret's password, and writes the plan. No I/O.

etcd stores root's password in its data, so a changed Secret locks the pods out. `plan_password_change` decides whether
to try the Secret's password. The examination tries the logins, and `choose_change` picks a method from the results.

There are three methods, and the first that is possible is chosen:

1. A pod can still log in as root, with the old password or with a certificate. No member is stopped for the change.
2. The quorum can spare a member, which runs in a *maintenance Pod* for the change. In that Pod of ours, root logs in
   with a one-time certificate.
3. Every member is stopped, and a majority runs in maintenance Pods for the change.

If etcd has the Secret's password already, and only some pods have another, a repair restarts those pods instead.

In a `PasswordChange` for method 1, `through` is the pod that logs in, and the `restarted` pods then read the Secret
again. For methods 2 and 3, etcd is stopped in the `stopped` pods, and the `maintained` members run in maintenance Pods.
The *marker* is a file that a chart's preStop hook writes. The chart's start script then deletes the member's data.
"""

from replace_etcd.diagnosis.changes.untried import remedy_to_undo, why_not_restarted
from replace_etcd.diagnosis.evidence.hooks import harm_of_hook
from replace_etcd.diagnosis.observation.access import client_secrets
from replace_etcd.diagnosis.observation.value import Observation
from replace_etcd.diagnosis.repair.decision import why_members_would_not_return
from replace_etcd.etcd.etcdctl import denial_in
from replace_etcd.etcd.quorum import quorum
from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.shapes.credentials import may_have_password, password_source
from replace_etcd.kubernetes.shapes.etcdctl_access import credentials_of
from replace_etcd.models import changed
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis, RootCause
from replace_etcd.models.plan import Check, Checked
from replace_etcd.models.recovery import Action, PasswordChange, RecoveryRequest, RecoveryTarget
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.repair import Repair
from replace_etcd.recovery.actions import stop_clause
from replace_etcd.recovery.password.verdicts import Logins, pods_with
from replace_etcd.recovery.volumes.root_password import Login, PasswordObjection
from replace_etcd.settings import Settings

CHECK = "root's password"


def change_of(target: RecoveryTarget) -> PasswordChange:
    """Return the target's password change, which has to be set."""
    assert target.password_change is not None  # noqa: S101 - the change selects this procedure
    return target.password_change


def plan_password_change(
    observed: Observation, diagnosis: EtcdDiagnosis, request: RecoveryRequest, settings: Settings
) -> Checked[PasswordChange | None]:
    """Return a provisional change if the examination has to try the password; refuse if its source is ambiguous.

    Only a Pod with the Secret can try the password. The password is tried even if etcd is healthy, because the pods may
    have started with an earlier password. It is not tried if the quorum is lost although every pod exists, because the
    restore that follows sets the password itself.
    """
    is_denied = diagnosis.root_cause is RootCause.WRONG_PASSWORD
    may_have_quorum = diagnosis.cure is not Cure.RESTORE or any(not member.pod for member in observed.members)
    asks_for_data = request.action is not Action.RESTORE or request.source or request.from_snapshot
    has_other_cause = diagnosis.root_cause not in (None, RootCause.WRONG_PASSWORD, RootCause.HELD_BACK)
    if asks_for_data or has_other_cause or not (is_denied or may_have_quorum):
        return Checked(None, [])
    # The Secrets that our Pods may mount, each with the key of root's password, or "" if it has a certificate.
    allowed, default = client_secrets(observed, settings)
    secret = request.client_secret or default
    pods_have_credentials = bool(credentials_of(observed.container))
    if allowed.get(secret) and not pods_have_credentials:
        return Checked(PasswordChange(source=f"Secret {secret}", is_denied=is_denied), [])
    secrets_with_password = [name for name, key in allowed.items() if key]
    if request.client_secret and is_denied and pods_have_credentials:
        evidence = f"the pods have a password of their own, which may differ from that of Secret {secret}"
        return Checked(None, [Check.refuse(CHECK, evidence, "start again without --client-secret")])
    if may_have_password(observed.container):
        source = password_source(observed.stateful_set.template, observed.container)
        return Checked(PasswordChange(source=source, is_denied=is_denied), [])
    # Since 3.5.32 and 3.6.12, etcd gives its status to any user, but its hash only to root. So a denied hash counts.
    wants_root = observed.health.denied or denial_in(observed.majority.why_no_hashes)
    if is_denied or (secrets_with_password and wants_root):
        remedy = "set REPLACE_ETCD_CLIENT_SECRET to that Secret, as NAME/KEY"
        if secrets_with_password:
            remedy = f"name that Secret with --client-secret ({' or '.join(secrets_with_password)})"
        return Checked(
            None, [Check.refuse(CHECK, "it is not certain which Secret has root's password", remedy)]
        )
    return Checked(None, [])


def choose_change(
    target: RecoveryTarget, container: Container, logins: Logins, *, can_stop_in_place: bool
) -> PasswordChange:
    """Return the change with the least interruption, for an etcd of which a majority rejects the password.

    `can_stop_in_place` says that etcd can be stopped and started safely while its pod stays.
    """
    change = PasswordChange(
        source=change_of(target).source,
        rejected_by=logins.rejecting,
        silent=[pod for pod in target.member_pods if logins.of_secret.get(pod) in (None, Login.UNANSWERED)],
        leaves_marker=target.has_start_scripts and target.has_pre_stop_hook,
    )
    serving = pods_with(logins.of_secret, Login.REJECTED)
    if root := logins.root:
        # A restart runs the preStop hook. With root's certificate, that hook could remove the member. The hook also
        # leaves its marker, which no Pod of ours can delete from an exclusive volume.
        is_exclusive = any(member.is_exclusive for member in target.members)
        is_restart_unsafe = target.has_pre_stop_hook and (root.by_certificate or is_exclusive)
        with_old_password = pods_with(logins.of_pods, Login.ACCEPTED) if may_have_password(container) else []
        restarted = with_old_password if can_stop_in_place and not is_restart_unsafe else []
        return changed(change, through=root.pod, access=root.access, restarted=restarted)
    spare = [pod for pod in serving if not target.member(pod).is_exclusive]
    others_keep_quorum = len(serving) > quorum(target.voters) and not may_be_killed(container)
    stops_one = bool(spare) and others_keep_quorum and can_stop_in_place
    return changed(change, stopped=spare[-1:] if stops_one else target.member_pods)


def may_be_killed(container: Container) -> bool:
    """Whether a probe that restarts the container runs a command, which may log in."""
    return container.liveness_probe.runs_command or container.startup_probe.runs_command


def plan_restart(change: PasswordChange, objects: Observation, stale: list[str]) -> Repair:
    """Return the repair that restarts only the `stale` pods (no rollout), so that they read the Secret again."""
    sentence = f"the password of {change.source} works, but {', '.join(stale)} started with another password"
    return Repair(sentence=sentence, restarted=stale, rolls_out=False, hook=harm_of_hook(objects))


def refuse_restart(restart: Repair, objects: Observation) -> Check | None:
    """Return a refusal if the restarted members might not come back."""
    running = [member for member in objects.members if member.is_running]
    if why := why_not_restarted(objects, running):
        return Check.refuse(CHECK, [restart.sentence, why], remedy_to_undo(objects, running))
    if why := why_members_would_not_return(objects, restart):
        return Check.refuse(CHECK, [restart.sentence, why], "remove that hook first")
    return None


def refuse_password(change: PasswordChange, objection: PasswordObjection) -> Check:
    """Refuse because it is not certain which password root should get."""
    remedy = Remedy.of(
        "give the pods exactly one password for root, without white space",
        why="root's password is read from ETCD_ROOT_PASSWORD, from ETCD_ROOT_PASSWORD_FILE, or from"
        " ETCDCTL_PASSWORD with ETCDCTL_USER=root",
    ).then_start_again()
    return Check.refuse(CHECK, f"etcd rejects the login, but {change.source} {objection.value}", remedy)


def refuse_maintenance(change: PasswordChange, why: str) -> Check:
    """Refuse because no member can run in a maintenance Pod."""
    evidence = f"the password cannot be set, because no member can run in a Pod of ours: {why}"
    remedy = Remedy.of(
        f"put root's earlier password back into {change.source}",
        why="a restore is refused too, while the members may be serving",
    )
    return Check.refuse(CHECK, evidence, remedy.then_start_again())


def check_change(target: RecoveryTarget, logins: Logins) -> list[Check]:
    """Return the checks that name the members that reject the password, and warn of the effects on clients."""
    change = change_of(target)
    checks = [
        Check.ok(CHECK, f"the password of {change.source} is rejected by {', '.join(change.rejected_by)}")
    ]
    if change.through:
        evidence = "root can still log in; a client that keeps the old password cannot log in afterwards"
        checks.append(Check.warn("old password", evidence, "restart such clients with the new password"))
    stops_quorum = change.stopped == target.member_pods or (change.restarted and target.voters < 3)
    if stops_quorum and pods_with(logins.of_secret, Login.REJECTED):
        evidence = "etcd serves no client until its members have started again, and a short lease may expire"
        checks.append(Check.warn("interruption", evidence))
    return checks


def needs_new_approval(approved: PasswordChange, now: PasswordChange) -> bool:
    """Whether the change would now stop or restart more than the approved plan has named."""
    interrupted = {*approved.stopped, *approved.restarted}
    has_lost_login = bool(approved.through) and not now.through
    return has_lost_login or not {*now.stopped, *now.restarted} <= interrupted


def of_password(target: RecoveryTarget) -> list[str]:
    """Return the plan of a change of root's password."""
    change = change_of(target)
    clauses = [
        f"set root's password from the Secret, to that of {change.source}; authentication stays on",
        "restore nothing, and lose no write: the cluster's ID, the revisions, and the other users and roles stay",
    ]
    if change.through:
        restarted = ", ".join(change.restarted)
        restart = f"restart etcd in {restarted}, one pod at a time, so that each reads the Secret again"
        return [
            *clauses,
            f"log in from {change.through}, which is still root",
            *([restart] if restarted else []),
        ]
    stops_all = change.stopped == target.member_pods
    return [
        *clauses,
        stop_clause(target)
        if stops_all
        else f"stop etcd in {', '.join(change.stopped)}; the others keep the quorum",
        f"run {', '.join(change.maintained)} in a temporary Pod, in which root logs in with a one-time certificate",
        f"start {'the members' if stops_all else 'that member'} again, and verify the logins",
    ]
