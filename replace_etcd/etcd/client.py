"""Runs `etcdctl` in the members' own pods, with the certificates there: the worker never connects to etcd itself."""

import asyncio
import shlex
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Protocol
from weakref import WeakValueDictionary

from replace_etcd.cluster import CommandResult
from replace_etcd.errors import (
    CommandFailed,
    ConnectionLost,
    NotSent,
    NotStarted,
    NotYet,
    OutcomeUnknown,
    ReplacementError,
)
from replace_etcd.etcd.batch import answers_in, in_one_command
from replace_etcd.etcd.client_pod import ClientPod, needs_client_pod
from replace_etcd.etcd.command_results import words_of
from replace_etcd.etcd.etcdctl import (
    ALARM_LIST,
    ENDPOINT_STATUS,
    MEMBER_LIST,
    Alarm,
    MemberStatus,
    etcdctl,
    parse_alarms,
    parse_members,
    parse_status,
    who_answered,
)
from replace_etcd.kubernetes.pods.client_pod import CONTAINER, access_in_client_pod, client_pod_name
from replace_etcd.kubernetes.shapes.etcdctl_access import documented_access
from replace_etcd.models.plan import EtcdctlAccess, Member, ReplacementTarget
from replace_etcd.runtime.gather import gather
from replace_etcd.toolbox import Toolbox

EXEC_MARGIN_SECONDS = 10.0
BY_HAND_SECONDS = 8
TURN_SECONDS = 1.0
THROUGH_SECONDS = 2.0
"""For a member to answer in another one's pod; it is asked in its own if it does not."""
Known = dict[tuple[str, ...], CommandResult | ReplacementError]
"""The answers of one pod, by their questions."""


class Place(Protocol):
    """Where the members of one user cluster run: the namespace of their pods, and etcd's container in each."""

    @property
    def user_cluster(self) -> str:
        """The namespace."""

    @property
    def container(self) -> str:
        """The container, which may have neighbours in its pod, and another name than the vendor's."""

    @property
    def etcdctl(self) -> EtcdctlAccess | None:
        """How `etcdctl` reaches the member of its own pod; None for the documented files and endpoint."""


class EtcdClient:
    """Commands and questions for single members; `CommandFailed` where `etcdctl` fails."""

    def __init__(self, tools: Toolbox, known: Mapping[str, Known] | None = None) -> None:
        """Answers that are `known` already, by pod, are used once; then those questions are asked again."""
        self._tools = tools
        self._known = known or {}
        self._client_pod = ClientPod(tools)
        self._turns: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()

    async def run(
        self,
        place: Place,
        pod: str,
        arguments: list[str],
        *,
        endpoint: str | None = None,
        seconds: float | None = None,
    ) -> CommandResult:
        """Run `etcdctl` in a pod, against its own member unless an endpoint is named.

        The client Pod runs it instead if only that one may.
        The exec goes through the API server (`replace_etcd/kubernetes/client/admin_cluster.py`).
        """
        limit = seconds or self._tools.settings.command_timeout_seconds
        access = self._access(place, arguments)
        command = etcdctl(arguments, access, endpoint=endpoint or access.endpoint_in(pod), seconds=limit)
        if isinstance(place, ReplacementTarget) and needs_client_pod(place, arguments):
            return await self._client_pod.execute(
                place, command, arguments, seconds=limit + EXEC_MARGIN_SECONDS
            )
        return await self._tools.cluster.execute(
            place.user_cluster, pod, place.container, command, seconds=limit + EXEC_MARGIN_SECONDS
        )

    def by_hand(self, place: Place, pod: str, arguments: list[str]) -> str:
        """Return what a person types to do the same as `run`."""
        access, where = self._access(place, arguments), f"{pod} -c {place.container}"
        if isinstance(place, ReplacementTarget) and needs_client_pod(place, arguments):
            where = f"{client_pod_name(self._tools.settings)} -c {CONTAINER}"
        command = etcdctl(arguments, access, endpoint=access.endpoint_in(pod), seconds=BY_HAND_SECONDS)
        return f"kubectl -n {place.user_cluster} exec {where} -- {shlex.join(command)}"

    def _access(self, place: Place, arguments: list[str]) -> EtcdctlAccess:
        if isinstance(place, ReplacementTarget) and needs_client_pod(place, arguments):
            return access_in_client_pod(place, self._tools.settings)
        return place.etcdctl or documented_access(self._tools.settings)

    async def run_in_any(
        self, target: ReplacementTarget, arguments: list[str], *, turn: int = 0
    ) -> CommandResult:
        """Run in the first survivor that takes the command; only one that never started is tried elsewhere.

        Each `turn` begins with the next survivor. `NotSent` where one of them was not even asked: a retry may ask it.
        """
        refused: list[NotStarted] = []
        first = turn % len(target.survivors)
        for survivor in target.survivors[first:] + target.survivors[:first]:
            try:
                return await self.run(target, survivor.pod, arguments)
            except NotStarted as error:
                if needs_client_pod(target, arguments):  # the same Pod would run it for every survivor
                    raise
                refused.append(error)
        raise next((error for error in refused if isinstance(error, NotSent)), refused[-1])

    async def ask(
        self, place: Place, pod: str, question: list[str], *, seconds: float | None = None
    ) -> CommandResult:
        """Run a command that changes nothing, after the questions that its pod is asked already.

        Each `etcdctl` takes its CPU from the member that serves there: several that started at once were seen to delay
        writes. One that hangs does not hold up the others for long, and a change waits for none.
        """
        known = self._known.get(pod, {}).pop(tuple(question), None)
        if isinstance(known, ReplacementError):
            raise known
        if known is not None:
            return known
        async with self._turn(place, pod):
            return await self.run(place, pod, question, seconds=seconds)

    async def having_asked(self, place: Place, questions: Mapping[str, Sequence[list[str]]]) -> "EtcdClient":
        """Ask each pod all its questions by one exec; return a client that knows the answers, and those known before.

        It still asks what only the client Pod may, and everything if the image has no shell.
        """
        answers = await gather(*(self._ask_at_once(place, pod, asked) for pod, asked in questions.items()))
        return EtcdClient(self._tools, {**self._known, **dict(zip(questions, answers, strict=True))})

    async def having_asked_through(
        self, target: ReplacementTarget, pod: str, question: list[str], *, own: list[str] | None = None
    ) -> "EtcdClient":
        """Ask a pod's own member and the survivors for their status or member list, by one exec in that pod.

        The client that is returned knows the answers. It asks a member in its own pod if that did not answer here, or
        if another one answered at its URL. With `own`, the pod's own member is asked that instead.
        """
        tools, others = self._tools, [each for each in target.survivors if each.pod != pod]
        reachable = target.user_cluster not in tools.without_shell | tools.asked_apart
        questions = {pod: own or question} | {each.pod: question for each in others}
        allowed = not any(needs_client_pod(target, asked) for asked in questions.values())
        if not (reachable and allowed and all(survivor.client_urls for survivor in others)):
            return self
        access = target.etcdctl or documented_access(tools.settings)
        endpoints = {pod: access.endpoint_in(pod)} | {each.pod: each.client_urls[0] for each in others}
        commands = [
            etcdctl(questions[of], access, endpoint=endpoint, seconds=THROUGH_SECONDS)
            for of, endpoint in endpoints.items()
        ]
        try:
            answers = await self._run_at_once(target, pod, commands, seconds=THROUGH_SECONDS * len(commands))
        except ReplacementError:  # each member will say why
            return self
        planned = {survivor.pod: survivor.member_id for survivor in others}
        known: dict[str, Known] = {
            of: {tuple(questions[of]): answer}
            for of, answer in zip(endpoints, answers, strict=False)
            if answer.exit_code == 0 and planned.get(of) in (None, who_answered(answer.stdout))
        }
        if pod in known and len(known) < len(endpoints):
            tools.asked_apart.add(target.user_cluster)
        return EtcdClient(tools, known)

    def known_answer(self, pod: str, question: list[str]) -> CommandResult | None:
        """The answer to a question that succeeded, if it is known; it can still be used once."""
        answer = self._known.get(pod, {}).get(tuple(question))
        return answer if isinstance(answer, CommandResult) and answer.exit_code == 0 else None

    async def _ask_at_once(self, place: Place, pod: str, questions: Sequence[list[str]]) -> Known:
        if isinstance(place, ReplacementTarget):
            questions = [question for question in questions if not needs_client_pod(place, question)]
        if len(questions) < 2 or place.user_cluster in self._tools.without_shell:
            return {}
        access = place.etcdctl or documented_access(self._tools.settings)
        limit, endpoint = self._tools.settings.command_timeout_seconds, access.endpoint_in(pod)
        commands = [etcdctl(question, access, endpoint=endpoint, seconds=limit) for question in questions]
        keys = [tuple(question) for question in questions]
        try:
            answers = await self._run_at_once(place, pod, commands, seconds=limit * len(commands))
        except (ConnectionLost, NotSent) as error:
            return dict.fromkeys(keys, error)
        return dict(zip(keys, answers, strict=False))

    async def _run_at_once(
        self, place: Place, pod: str, commands: Sequence[list[str]], *, seconds: float
    ) -> list[CommandResult]:
        """Run several commands by one exec, up to the first that fails; nothing is returned if that cannot start."""
        try:
            async with self._turn(place, pod):
                said = await self._tools.cluster.execute(
                    place.user_cluster,
                    pod,
                    place.container,
                    in_one_command(commands),
                    seconds=seconds + EXEC_MARGIN_SECONDS,
                )
        except (ConnectionLost, NotSent):
            raise
        except NotStarted:  # each command will say why
            return []
        except OutcomeUnknown:  # so ends a command whose program is missing
            said = CommandResult("", "", 1)
        answers = answers_in(said)
        if not answers:
            self._tools.without_shell.add(place.user_cluster)
        return answers

    @asynccontextmanager
    async def _turn(self, place: Place, pod: str) -> AsyncIterator[None]:
        turn = self._turns.setdefault((place.user_cluster, pod), asyncio.Lock())
        ours = False
        with suppress(TimeoutError):
            async with asyncio.timeout(TURN_SECONDS):
                ours = await turn.acquire()
        try:
            yield
        finally:
            if ours:
                turn.release()

    async def status(
        self, place: Place, pod: str, *, endpoint: str | None = None, seconds: float | None = None
    ) -> MemberStatus:
        """What a member says of itself."""
        if endpoint is None:
            answer = await self.ask(place, pod, ENDPOINT_STATUS, seconds=seconds)
        else:  # of another member: it waits for that one
            answer = await self.run(place, pod, ENDPOINT_STATUS, endpoint=endpoint, seconds=seconds)
        return parse_status(output_of("etcdctl endpoint status", answer))

    async def members_by(self, place: Place, pod: str, *, seconds: float | None = None) -> list[Member]:
        """The member list as one pod's member tells it, ordered by id; a learner refuses."""
        answer = await self.ask(place, pod, MEMBER_LIST, seconds=seconds)
        members = parse_members(output_of("etcdctl member list", answer))
        return sorted(members, key=lambda member: member.id)

    async def agreed_members(self, place: Place, pods: Iterable[str]) -> list[Member]:
        """The member list that all these pods confirm; `NotYet` while they differ."""
        first, *others = await gather(*(self.members_by(place, pod) for pod in pods))
        if any(other != first for other in others):
            raise NotYet("the survivors do not agree on the member list yet")
        return first

    async def alarms_by(self, place: Place, pod: str) -> list[Alarm]:
        """The alarms of the whole cluster, as one pod's member tells them."""
        answer = await self.ask(place, pod, ALARM_LIST)
        return parse_alarms(output_of("etcdctl alarm list", answer))


def output_of(command: str, answer: CommandResult) -> str:
    """The output of a command that succeeded; `CommandFailed` otherwise."""
    if answer.exit_code != 0:
        raise CommandFailed(command, answer.exit_code, words_of(answer.stderr or answer.stdout))
    return answer.stdout
