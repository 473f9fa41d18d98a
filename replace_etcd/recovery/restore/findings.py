"""The checks of a recovery's plan: whether a restore is needed, and what it may lose. No I/O.

A restore stops etcd and replaces every member's data, so it is refused whenever a milder action helps.
`check_next_action` judges the diagnosis, before any volume is read. `check_need` judges the candidates that the
examination has found. If a person has to choose the source, the refusal gives one command for each choice.
"""

from collections.abc import Collection, Mapping

from replace_etcd.diagnosis.causes.table import incident_of
from replace_etcd.diagnosis.repair.decision import why_not_repaired
from replace_etcd.diagnosis.repair.membership import remedy_to_scale_back
from replace_etcd.etcd.etcdctl import MemberStatus
from replace_etcd.etcd.histories import EMPTY_REVISION, Relation
from replace_etcd.kubernetes import kubectl_commands
from replace_etcd.models.commands import Command, OurCommand, ours
from replace_etcd.models.etcd_diagnosis import (
    ActionKind,
    ClusterCause,
    Cure,
    EtcdDiagnosis,
    NextAction,
    RootCause,
    Trait,
)
from replace_etcd.models.kinds import RECOVERY
from replace_etcd.models.plan import Check, Impact, introduced
from replace_etcd.models.recovery import (
    THE_FILE,
    Action,
    Candidate,
    Loss,
    Reading,
    RecoveryRequest,
    RecoveryTarget,
)
from replace_etcd.models.remedy import Remedy, joined
from replace_etcd.observation.value import Observation
from replace_etcd.recovery.peer_urls.plan import has_stale_followers
from replace_etcd.recovery.replicas import advertised_peer_urls
from replace_etcd.recovery.restore import ranking
from replace_etcd.recovery.restore.ranking import ReasonToAsk
from replace_etcd.settings import Settings

NEEDED = "need for a restore"
UNDO_LOSES = "everything written since the recovery is set aside, and the quorum is lost again"
NOTHING_TO_RECOVER = Remedy.of("do nothing", why="there is nothing to recover")


def check_next_action(
    request: RecoveryRequest, observed: Observation, diagnosis: EtcdDiagnosis
) -> list[Check]:
    """Check the request against the diagnosis, before any volume is read.

    A serving quorum is not always a reason to refuse here: only the volumes show whether its members were wiped.
    """
    if observed.claims_without_replica and not observed.has_majority:
        return [Check.refuse(NEEDED, *remedy_to_scale_back(observed))]
    if request.action is Action.DELETE_OLD_DATA:
        remedy = "keep the old data until every member is healthy"
        return [Check.require("health", diagnosis.cure is Cure.NONE_NEEDED, diagnosis.summary, remedy)]
    if request.action is Action.UNDO:
        return [Check.warn("lost writes", UNDO_LOSES)]
    return _check_before_restore(request, observed, diagnosis)


def _check_before_restore(
    request: RecoveryRequest, observed: Observation, diagnosis: EtcdDiagnosis
) -> list[Check]:
    """Refuse a restore that is not known to be needed, or after which too few members could start."""
    advice = action.remedy if (action := action_instead(diagnosis)) else ""
    still_failing = [member for member in diagnosis.failed if member.cause.has(Trait.OUTLASTS_RESTORE)]
    names_other_data = bool(request.from_snapshot) or ranking.is_kept(request.source or "")
    is_decision = diagnosis.next is not None and diagnosis.next.kind is ActionKind.DECIDE
    is_part_of_other_cluster = (
        is_decision
        and diagnosis.root_cause is RootCause.OTHER_LEADER
        and not has_stale_followers(observed, advertised_peer_urls(observed))
    )
    # The member list shows whether that leader is another cluster's. If it is not, the examination refuses.
    if diagnosis.cure is Cure.UNKNOWN and (observed.originals or not observed.is_led_from_outside):
        doubt = diagnosis.summary if observed.originals else "it is not certain that the quorum is lost"
        return [Check.refuse(NEEDED, doubt, advice)]
    if diagnosis.cure is Cure.NONE_NEEDED and not names_other_data:
        evidence = f"etcd still has a quorum. {diagnosis.summary}"
        obstacle = why_not_repaired(incident_of(observed))
        return [Check.refuse("repair" if obstacle else NEEDED, evidence, obstacle or NOTHING_TO_RECOVER)]
    is_only_full = (
        diagnosis.cluster_cause is ClusterCause.DATABASE_FULL
        and observed.has_majority
        and not diagnosis.failed
    )
    needs_space = is_only_full and not (names_other_data or request.source)
    if (
        needs_space
        or is_part_of_other_cluster
        or diagnosis.cluster_cause is ClusterCause.EXPIRED_CERTIFICATE
        or (diagnosis.cluster_cause is ClusterCause.NEVER_FORMED and not names_other_data)
    ):
        return [Check.refuse("full database" if needs_space else NEEDED, diagnosis.summary, advice)]
    if not still_failing:
        return []
    if len(observed.members) - len(still_failing) < observed.quorum:
        return [Check.refuse("start of the members", [*map(str, still_failing)], advice)]
    warning = Check.warn("start of the members", [*map(str, still_failing)], still_failing[0].remedy or "")
    return Impact.STARTS_PODS.concerns(warning)


def action_instead(diagnosis: EtcdDiagnosis) -> NextAction | None:
    """Return the advice for a refusal: the diagnosis's next action, without the command that was just refused."""
    if (action := diagnosis.postponed or diagnosis.next) is None:
        return None
    advised = action.remedy
    if any(map(_runs_recover, advised.typed_commands)):
        remedies = [member.remedy for member in diagnosis.failed if member.remedy]
        repairs = [remedy for remedy in remedies if not any(map(_runs_recover, remedy.typed_commands))]
        return NextAction(kind=action.kind, remedy=joined(repairs)) if repairs else None
    advice = advised.advice
    alternatives = [entry for entry in advice.otherwise if not any(map(_runs_recover, entry.words))]
    if alternatives != advice.otherwise:
        advised = Remedy.from_advice(advice.model_copy(update={"otherwise": alternatives}))
    return NextAction(kind=action.kind, remedy=advised)


def _runs_recover(command: Command | str) -> bool:
    """Whether the command is `recover` without `--source`. With a source, the command is another request."""
    return (
        isinstance(command, OurCommand)
        and command.name == RECOVERY.command
        and "--source" not in command.options
    )


def check_snapshot_directory(settings: Settings) -> list[Check]:
    """Refuse a restore on a worker that keeps no snapshots."""
    if settings.snapshot_dir is not None:
        return []
    evidence = "REPLACE_ETCD_SNAPSHOT_DIR is not set, so no snapshot of the source can be kept"
    return Impact.RESTORES.concerns(
        Check.refuse("snapshot directory", evidence, "set that variable to a directory with free space")
    )


def differs_from(target: RecoveryTarget, request: RecoveryRequest) -> bool:
    """Whether the request asks for something other than the continuation of this unfinished recovery."""
    source = target.source.name if target.source else None
    asked = THE_FILE if request.from_snapshot else request.source
    return request.action is not target.action or asked not in (None, source)


def with_learners(unsound: Collection[str], statuses: Mapping[str, MemberStatus]) -> list[str]:
    """Return the pods that do not count toward a sound majority: a learner's data may be sound, but it has no vote."""
    return [*unsound, *(pod for pod, status in statuses.items() if status.learner)]


def check_need(
    target: RecoveryTarget,
    request: RecoveryRequest,
    unsound: Collection[str],
    action: NextAction | None = None,
) -> list[Check]:
    """Decide whether the restore may proceed, and if so, warn of its losses.

    Refuse if a person has to choose the source, if a quorum serves and keeps its data, if a majority has sound data,
    or if no data can be restored. The `unsound` pods do not count toward that majority. `action` is from
    `action_instead`.
    """
    source = target.source
    histories = ranking.histories(target.candidates)
    serving = [candidate.name for candidate in target.candidates if candidate.reading is Reading.SERVING]
    is_named = bool(request.source or request.from_snapshot)
    sound = (
        [] if serving or is_named else ranking.sound_majority(target.candidates, unsound, len(target.members))
    )
    question = None if is_named else ranking.question_of(target.candidates)
    descriptions = [*map(ranking.describe, target.candidates)]
    differ = len(histories) > 1 or (action is not None and action.kind is ActionKind.DECIDE)
    # A majority that can run needs no answer about data that is only old or damaged, and which stays as it is.
    if question and (
        question.kind is ReasonToAsk.HISTORIES or not (sound or serving) or _all_serve(question)
    ):
        return [_refuse_with_choices(target, question, action)]
    if serving and not _replaces_serving(
        target, is_named=is_named and not request.unless_quorum, differ=differ
    ):
        evidence = f"{target.stateful_set} still has a quorum, in {', '.join(serving)}"
        return [
            Check.refuse(
                NEEDED, _with_differences(evidence, target), action.remedy if action else "restore nothing"
            )
        ]
    if sound:
        newest = ranking.newest_of([candidate for candidate in target.candidates if candidate.name in sound])
        evidence = (
            f"the data of {', '.join(sound)} is sound, and these members are a majority: restore nothing"
        )
        cure = _cure_of_sound_members(action, newest.name if newest else sound[0])
        return [Check.refuse(NEEDED, _with_differences(evidence, target), cure)]
    if source is None:
        advice = Remedy.of("bring a lost node or volume back").otherwise(
            "if you cannot, name a snapshot with --from-snapshot FILE"
        )
        exclusive = [member.pod for member in target.members if member.is_exclusive]
        if moving := [pod for pod in exclusive if target.member(pod).lost_node]:
            advice = (
                Remedy.of(f"make sure that the machine of pod {moving[0]} is off")
                .then(f"delete pod {moving[0]} by force, so that its volume can move")
                .then_start_again()
            )
        remedy = remedy_to_stop_members(target, exclusive) or advice
        return [Check.refuse("source", introduced("no data can be restored", descriptions), remedy)]
    return [Check.ok(NEEDED, descriptions), *_warn_of_losses(target, source, serving)]


def _cure_of_sound_members(action: NextAction | None, newest: str) -> Remedy:
    last_resort = f"if the members run and still elect no leader, start again with --source {newest}"
    in_general = Remedy.of("restart the members that hang").then("repair the network between the members")
    return (action.remedy if action else in_general).otherwise(last_resort)


def _all_serve(question: ranking.SourceChoice) -> bool:
    return len(question.shown) > 1 and all(
        candidate.reading is Reading.SERVING for candidate in question.shown
    )


def _with_differences(evidence: str, target: RecoveryTarget) -> list[str]:
    doubts = {
        f"{candidate.name}: {candidate.difference}" for candidate in target.candidates if candidate.difference
    }
    return [evidence, *sorted(doubts)]


def _replaces_serving(target: RecoveryTarget, *, is_named: bool, differ: bool) -> bool:
    """Whether the restore may replace the data of a serving quorum.

    It may if the request names other data, or if the quorum has no keys. The quorum's own data is restored only if
    the request names it, and the members' data `differ`.
    """
    if (source := target.source) is None:
        return is_named
    if source.reading is Reading.SERVING:
        return is_named and differ
    return is_named or target.serving_revision <= EMPTY_REVISION


def _refuse_with_choices(
    target: RecoveryTarget, question: ranking.SourceChoice, action: NextAction | None
) -> Check:
    """Return the refusal that asks a person to choose: it describes each choice, and gives its command."""
    histories = ranking.histories(target.candidates)
    reasons = "; ".join(
        dict.fromkeys(candidate.difference for candidate in target.candidates if candidate.difference)
    )
    evidence = {
        ReasonToAsk.HISTORIES: f"the volumes have {len(histories)} histories, and nothing orders them",
        ReasonToAsk.INCOMPARABLE: "the volumes cannot be compared, so it is not known which has the newest data",
        ReasonToAsk.DAMAGE: "the newest data is damaged, and the sound data is older",
        ReasonToAsk.UNOPENED: "the newest data cannot be opened, and the other data is older",
    }[question.kind]
    if question.kind is ReasonToAsk.DAMAGE and len(histories) > 1:
        evidence = "a database is damaged, and nothing shows which"
    sentences = [f"{evidence} ({reasons})" if reasons else evidence]
    if serving := [candidate.name for candidate in target.candidates if candidate.reading is Reading.SERVING]:
        sentences[0] += f"; {', '.join(serving)} serve clients now"
    sentences += [
        f"{candidate.name} is newer, but {candidate.problem}"
        for candidate in target.candidates
        if candidate.has_unopened_writes
    ]
    is_one_history = question.kind in (ReasonToAsk.DAMAGE, ReasonToAsk.UNOPENED)
    for number, shown in enumerate(question.shown, start=1):
        history = next(history for history in histories if shown in history)
        is_split = (
            sum(candidate in history for candidate in question.shown) > 1
            or question.kind is ReasonToAsk.UNOPENED
        )
        loss = f", with which {shown.loss}" if shown.loss and is_one_history else ""
        sentences.append(f"{number}: {ranking.describe_history(history, shown if is_split else None)}{loss}")
    name = "which data" if is_one_history else "which history"
    return Check.refuse(name, ". ".join(sentences), remedy_to_choose(target, question, action))


def remedy_to_choose(
    target: RecoveryTarget, question: ranking.SourceChoice, action: NextAction | None
) -> Remedy:
    """Return one command for each choice.

    To keep the data of a serving quorum, replacing the other member may be enough; that command is then `start`.
    """
    if not question.choices:
        return Remedy.of("name a snapshot with --from-snapshot FILE")
    can_replace = (
        action and action.kind in (ActionKind.REPLACE, ActionKind.DECIDE) and not _all_serve(question)
    )
    commands = [
        _command(
            "start" if can_replace and choice.reading is Reading.SERVING else "recover", target, choice.name
        )
        for choice in question.choices
    ]
    words = "decide whose data is right, and run only the command that names that data"
    if question.kind is ReasonToAsk.UNOPENED:
        words = "make the newer data readable, name a snapshot with --from-snapshot FILE, or accept the older data"
    return Remedy.of(words, *commands, why="the data that you do not choose stays on its volumes")


def _command(verb: str, target: RecoveryTarget, source: str) -> OurCommand:
    return ours(verb, user_cluster=target.user_cluster, stateful_set=target.stateful_set, source=source)


def check_kept_source(target: RecoveryTarget, wanted: str | None, kept: list[str]) -> list[Check]:
    """For a plan without a source, name the data that runs have kept, which is read only on request."""
    evidence = f"runs have kept the data in {', '.join(kept)}" if kept else "no run has kept any data"
    if ranking.is_kept(wanted or "") and wanted not in kept:
        return [
            Check.refuse("source", f"no volume has {wanted}; {evidence}", remedy_for_kept_data(target, kept))
        ]
    if kept and not ranking.question_of(target.candidates):
        return [Check.warn("kept data", evidence, remedy_for_kept_data(target, kept))]
    return []


def remedy_for_kept_data(target: RecoveryTarget, kept: list[str]) -> Remedy:
    """Return a command for each kept directory: the volumes of one recovery may have had different histories."""
    if not kept:
        return Remedy.of("name a pod with --source, or a snapshot with --from-snapshot FILE")
    return Remedy.of(
        "run the command that names the kept data, if you want to restore that data",
        *[_command("recover", target, name) for name in kept],
    ).then("read the plan before you approve")


def check_v2_keys(places: list[str]) -> list[Check]:
    """Warn if these places show keys of the v2 API, which live outside the database."""
    if places:
        evidence = (
            f"{', '.join(places)} may have keys of the v2 API; no snapshot carries them, so they are lost"
        )
        remedy = Remedy.of("write those keys again after the recovery", why="the keys stay in the old data")
        return [Check.warn("v2 keys", evidence, remedy)]
    return []


def remedy_to_stop_members(target: RecoveryTarget, pods: list[str]) -> Remedy | None:
    """Return how to stop the members, unless their data would end with the pods, or a preStop hook would mark it."""
    is_unsafe = (
        target.has_start_scripts or target.keeps_pods or any(member.lost_node for member in target.members)
    )
    if not pods or is_unsafe:
        return None
    stopped = {"replicas": 0, "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}
    return Remedy.of(
        "stop the members and keep their claims, so that their data can be read",
        kubectl_commands.patch(target.user_cluster, "statefulset", target.stateful_set, {"spec": stopped}),
        kubectl_commands.kubectl(target.user_cluster, "delete", "pod", *pods, "--ignore-not-found"),
        why="the recovery starts the members again",
    ).then_start_again()


def _warn_of_losses(target: RecoveryTarget, source: Candidate, serving: list[str]) -> list[Check]:
    checks = []
    if loss := target.loss:
        verdict = Check.ok if loss == Loss() else Check.warn
        checks.append(verdict("lost writes", loss.statements))
    checks += _check_values(target, source)
    for history in ranking.histories(target.candidates):
        if loss and history[0].name in loss.set_aside:
            remedy = "use --undo after the recovery if you need to return to that data"
            checks.append(Check.warn("data that is given up", ranking.describe_history(history), remedy))
    if serving:
        evidence = f"the quorum in {', '.join(serving)} is stopped; a snapshot of its data is saved first"
        checks.append(Check.warn("running cluster", evidence))
    if unread := [member.pod for member in target.members if member.lost_node and member.needs_volume]:
        evidence = f"the data of {', '.join(unread)} is on a lost node, and may be newer"
        checks.append(Check.warn("data that was not examined", evidence, "bring the node back if you can"))
    return checks


def _check_values(target: RecoveryTarget, source: Candidate) -> list[Check]:
    """Report whether independent data confirms the source's values. Known damage is reported with the loss."""
    disputes = [
        candidate.difference for candidate in target.candidates if candidate.relation == Relation.SAME
    ]
    if source.reading is Reading.FILE or source.is_damaged:
        return []
    if source.confirmed_by:
        return [Check.ok("values", f"the data of {source.name} is confirmed by {source.confirmed_by}")]
    if disputes:
        return [Check.warn("values", f"{source.name} or another database has a wrong value: {disputes[0]}")]
    if doubts := [
        candidate.difference for candidate in target.candidates if candidate.relation == Relation.UNKNOWN
    ]:
        evidence = (
            f"no second copy confirms the values of {source.name}, because the volumes cannot be compared"
        )
        return [Check.warn("values", f"{evidence}: {'; '.join(dict.fromkeys(doubts))}")]
    evidence = (
        f"nothing shows a wrong value in the database of {source.name}, but no second copy confirms its values"
        " either, and no log can be replayed from the first write"
    )
    return [Check.warn("values", evidence)]
