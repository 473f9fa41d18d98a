"""The saga pattern: a step makes its compensations due when it is scheduled, and a rollback runs those that are due.

A compensation is a function with its own condition and input. Its declaration names the steps that it undoes:

    @saga.compensation(undoes=[Node.cordon_node])
    async def uncordon_node(steps: Steps) -> None:
        await steps.run_compensation(Node.uncordon_node)

A step that has failed may have acted all the same, and another run may have made the change. So the activity of a
compensation reads the current state first, and reverts only a change that it finds. Its summary in Temporal's history
and in the audit names the latest step that has made it due. For the change of another run, it names each possible step.

Each procedure lists its compensations in a safe order, which is not the order of the steps in reverse. Replacements,
recoveries and the janitor all roll back through `roll_back`.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from inspect import unwrap
from types import CodeType, FunctionType, ModuleType
from typing import Any

from workflows.engine.activities import Activity
from workflows.engine.steps import StepRunner

type Compensation[StepsT: StepRunner] = Callable[[StepsT], Awaitable[None]]


class Saga[StepsT: StepRunner]:
    """The compensations of one kind of run, each with the steps that it undoes. Filled while the modules load."""

    def __init__(self) -> None:
        self._undoes: dict[Compensation[StepsT], set[str]] = {}
        self._is_closed = False

    @property
    def compensations(self) -> list[Compensation[StepsT]]:
        """Every declared compensation."""
        return [*self._undoes]

    def compensation(
        self, *, undoes: Sequence[Activity[Any, Any]]
    ) -> Callable[[Compensation[StepsT]], Compensation[StepsT]]:
        """Declare a function as the compensation of these steps."""

        def declare(function: Compensation[StepsT]) -> Compensation[StepsT]:
            if self._is_closed:
                raise TypeError(f"the compensation {function.__name__} is declared after the rollbacks")
            names = [step.__name__ for step in undoes]
            self._undoes[function] = {*names}
            setattr(function, "undoes", names)  # noqa: B010 - mypy knows no such attribute of a function
            return function

        return declare

    def compensations_of(self, step: Activity[Any, Any]) -> list[Compensation[StepsT]]:
        """Return the compensations that undo a step."""
        return [compensation for compensation, steps in self._undoes.items() if step.__name__ in steps]

    def close(
        self,
        procedures: Iterable[tuple[Sequence[object], Sequence[Compensation[StepsT]]]],
        *,
        never_rolled_back: Collection[object] = (),
    ) -> None:
        """Raise at import time if a rollback lacks a compensation. `procedures` has pairs of functions and rollback."""
        listed = set[Compensation[StepsT]]()
        for functions, rollback in procedures:
            names = _names_used_by(functions, set(never_rolled_back))
            due = {each for each, steps in self._undoes.items() if names & {*steps, each.__name__}}
            if lacking := _names(due - {*rollback}):
                raise TypeError(f"the rollback of {functions[0].__module__} lacks {lacking}")
            listed.update(rollback)
        if forgotten := _names(self._undoes.keys() - listed):
            raise TypeError(f"no rollback runs {forgotten}: add it to the COMPENSATIONS of its procedure")
        if undeclared := _names(listed - self._undoes.keys()):
            raise TypeError(f"no step makes {undeclared} due: declare it with @saga.compensation")
        self._is_closed = True


async def roll_back[StepsT: StepRunner](
    steps: StepsT, order: Sequence[Compensation[StepsT]], *, also_due: Collection[Compensation[StepsT]] = ()
) -> None:
    """Run the compensations that are due, in a procedure's order. `also_due` is for the changes of an earlier run."""
    steps.begin_rollback()
    for compensation in order:
        if compensation in also_due:
            steps.make_due(compensation)
        if steps.is_due(compensation):
            await compensation(steps)
    steps.end_rollback()


def _names(compensations: Iterable[Compensation[Any]]) -> str:
    return ", ".join(sorted(compensation.__name__ for compensation in compensations))


def _names_used_by(values: Iterable[object], seen: set[object]) -> set[str]:
    """Return every name in the bytecode of these functions, and of the `workflows` functions that they call.

    That finds a procedure's steps without a list, which somebody could forget together with the compensation.
    """
    names = set[str]()
    for value in values:
        if (
            isinstance(value, FunctionType)
            and value.__module__.startswith(__name__.removesuffix("engine.saga"))
            and value not in seen
        ):
            seen.add(value)
            function = unwrap(value)
            direct = _names_in(function.__code__)
            used = [function.__globals__.get(name) for name in direct]
            used += [vars(each).get(name) for each in used if isinstance(each, ModuleType) for name in direct]
            names |= direct | _names_used_by(used, seen)
    return names


def _names_in(code: CodeType) -> set[str]:
    return {*code.co_names}.union(*(_names_in(each) for each in code.co_consts if isinstance(each, CodeType)))
