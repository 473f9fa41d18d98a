"""The effect of one step on one object, and what a replacement and a recovery both do to the headless Service."""

from collections.abc import Iterator
from dataclasses import dataclass

from replace_etcd.models.recovery import Target

ONLY_READY = "publishes only Ready pods"


@dataclass(frozen=True)
class Effect:
    """An object, with its state before and after a step."""

    subject: str
    before: str
    after: str
    lost: str = ""
    """The data that exists nowhere any more."""


@dataclass(frozen=True)
class RestoringStep:
    """A step that restores an object. It has no effect unless this run, or a run before it, has changed the object."""

    subject: str
    after: str
    is_certain: bool = False
    """Whether the step's result proves that this object is restored, even if the step has an error or a leftover."""


Effects = Iterator[Effect | RestoringStep]


def widening_of_service(target: Target) -> Effects:
    """Yield the effect of widening the headless Service, if the target has one to widen."""
    if target.service_to_widen:
        yield Effect(f"Service {target.service_to_widen}", ONLY_READY, "publishes all pods")


def restoration_of_service(target: Target) -> Effects:
    """Yield the restoration of the headless Service, if the target has one to widen."""
    if target.service_to_widen:
        yield RestoringStep(f"Service {target.service_to_widen}", ONLY_READY)
