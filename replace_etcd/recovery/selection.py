"""Chooses the least invasive procedure that helps, in the preflight of a recovery. No I/O.

`Options` has what each procedure could do for the observed etcd, and `choose` decides between the options. The target
stores the choice. The examination may still change the choice, by `without_addition` or `without_password_change`.

A chart's ETCD_DISASTER_RECOVERY is suspended during a restore, because with that variable a starting pod may delete the
restored data.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.changes.safe_start import before_a_start
from replace_etcd.diagnosis.observation.value import Observation
from replace_etcd.diagnosis.repair.decision import suspension_of_option
from replace_etcd.models import changed
from replace_etcd.models.data_volume import ClaimedVolume
from replace_etcd.models.etcd_diagnosis import EtcdDiagnosis
from replace_etcd.models.phase import IRREVERSIBLE, Phase
from replace_etcd.models.plan import Check
from replace_etcd.models.recovery import (
    Action,
    Addition,
    PasswordChange,
    Procedure,
    RecoveryRequest,
    RecoveryTarget,
    Renaming,
    procedure_of_repair,
)
from replace_etcd.models.repair import Repair
from replace_etcd.recovery.need import check_next_action
from replace_etcd.recovery.password.plan import plan_password_change
from replace_etcd.recovery.peer_urls import update_with_quorum
from replace_etcd.recovery.repair.plan import (
    UNEXAMINED,
    advised_repair,
    asks_for_the_least,
    only_root_can_tell,
)
from replace_etcd.recovery.replicas import advertised_peer_urls
from replace_etcd.settings import Settings


@dataclass(frozen=True)
class Options:
    """What each procedure could do for one observation and one request; None where a procedure does not apply."""

    action: Action = Action.RESTORE
    repair: Repair | None = None
    needs_root: bool = False
    """Whether the request names no data or action, and the run has to log in as root to learn what etcd needs."""
    renaming: Renaming | None = None
    addition: Addition | None = None
    password_change: PasswordChange | None = None
    password_refusals: Sequence[Check] = ()
    need_checks: Sequence[Check] = ()
    """Whether etcd needs the requested action at all."""
    suspension: Repair | None = None
    """The change of the pod template without which restored members would not start."""


@dataclass(frozen=True)
class Selection:
    """A procedure, the part of the plan that belongs to that procedure, and the verdicts about its need."""

    procedure: Procedure
    checks: Sequence[Check] = ()
    postponed: Sequence[Check] = ()
    """The checks that are left to the examination. They are also shown if the plan is refused before that step."""
    repair: Repair | None = None
    suspension: Repair | None = None
    renaming: Renaming | None = None
    addition: Addition | None = None
    password_change: PasswordChange | None = None


def options_of(
    observed: Observation, diagnosis: EtcdDiagnosis, request: RecoveryRequest, settings: Settings
) -> Options:
    """Return every option but the addition, which needs a further read of the member list."""
    if repair := advised_repair(observed, diagnosis, request):
        return Options(repair=repair, needs_root=only_root_can_tell(observed, diagnosis))
    own_pods = observed.without_learner_pods()
    is_least = asks_for_the_least(request)
    password_change, password_refusals = plan_password_change(own_pods, diagnosis, request, settings)
    # `before_a_start` returns a remedy only if a new pod could have ETCD_DISASTER_RECOVERY on.
    needs_suspension = request.action is Action.RESTORE and before_a_start(own_pods)
    return Options(
        action=request.action,
        needs_root=is_least and only_root_can_tell(own_pods, diagnosis),
        renaming=update_with_quorum(own_pods, advertised_peer_urls(own_pods)) if is_least else None,
        password_change=None if own_pods.is_led_from_outside else password_change,
        password_refusals=password_refusals,
        need_checks=check_next_action(request, observed, diagnosis),
        suspension=suspension_of_option(incident_of(own_pods)) if needs_suspension else None,
    )


def choose(options: Options) -> Selection:
    """Select the first option that applies: repair, new peer URLs, addition, root's password, the requested action."""
    if repair := _repair_among(options):
        return Selection(procedure_of_repair(repair), repair=repair)
    choice = _choose_without_repair(options)
    # Every choice keeps the suspension, because an examination may still select a restore.
    return replace(choice, checks=options.password_refusals or choice.checks, suspension=options.suspension)


def _repair_among(options: Options) -> Repair | None:
    """Return the advised repair, if any. If the members answer only root, return a placeholder for the examination.

    Return None instead if root's password has to be tried first, or if it is unclear which Secret has that password.
    """
    if not options.needs_root:
        return options.repair
    # The advised repair counts the members that deny their status as down, so the examination derives it again.
    sets_password = options.password_change and not (options.renaming or options.addition)
    return None if sets_password or options.password_refusals else UNEXAMINED


def _choose_without_repair(options: Options) -> Selection:
    if options.renaming:
        return Selection(Procedure.UPDATE_PEER_URLS, renaming=options.renaming)
    if addition := options.addition:
        # Voters in learner Pods have to be handed over, however healthy etcd is.
        checks = () if addition.joined else options.need_checks
        return Selection(Procedure.ADD_MEMBERS, checks, addition=addition)
    if change := options.password_change:
        # Unless etcd is known to reject the password, the run may still become a restore, whose need is checked then.
        postponed = () if change.is_denied else options.need_checks
        return Selection(Procedure.SET_PASSWORD, postponed=postponed, password_change=change)
    return Selection(Procedure(options.action), options.need_checks)


def with_choice(target: RecoveryTarget, choice: Selection) -> RecoveryTarget:
    """Store a choice other than a repair in the target. An addition becomes a restore unless all data is on claims."""
    chosen = changed(
        target,
        procedure=choice.procedure,
        repair=choice.suspension,
        renaming=choice.renaming,
        addition=choice.addition,
        password_change=choice.password_change,
    )
    has_claims = all(isinstance(member.volume, ClaimedVolume) for member in target.members)
    return chosen if has_claims else without_addition(chosen)


def undo_of_unfinished(
    unfinished: RecoveryTarget, furthest: Phase, request: RecoveryRequest
) -> RecoveryTarget | None:
    """Return the target of an `--undo` after a restore that has switched every volume, and has not finished.

    `furthest` is the furthest phase that the restore has reached.
    """
    is_switched = furthest in IRREVERSIBLE and furthest is not Phase.SWITCHING
    if not (request.action is Action.UNDO and unfinished.procedure is Procedure.RESTORE and is_switched):
        return None
    return changed(unfinished.without_lost_nodes(), action=Action.UNDO, procedure=Procedure.UNDO)


def without_addition(target: RecoveryTarget) -> RecoveryTarget:
    """Turn an addition into a restore. A repair that was about to add members stays a repair."""
    procedure = Procedure.RESTORE if target.procedure is Procedure.ADD_MEMBERS else target.procedure
    return changed(target, procedure=procedure, addition=None)


def without_password_change(target: RecoveryTarget) -> RecoveryTarget:
    """Turn a change of root's password into a restore."""
    return changed(target, procedure=Procedure.RESTORE, password_change=None)
