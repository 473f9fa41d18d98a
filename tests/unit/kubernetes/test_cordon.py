"""Sharing a cordon: several replacements on one node, and a node that somebody else has cordoned."""

from typing import Any

import jsonpatch
import pytest
from hypothesis import given
from hypothesis import strategies as st

from replace_etcd.kubernetes.edits.cordon import cordon, uncordon
from replace_etcd.kubernetes.objects import Node
from replace_etcd.models.errors import PreconditionFailed


def node(unschedulable: bool = False) -> Node:
    spec: dict[str, Any] = {"unschedulable": True} if unschedulable else {}
    return Node({"metadata": {"name": "node-1", "annotations": {"theirs": "x"}}, "spec": spec})


def apply(subject: Node, change: Any, holder: str) -> Node:
    patched = jsonpatch.apply_patch(subject, change(subject, f"replace-etcd/cordon.{holder}")[0])
    return Node(patched)


@given(st.permutations(["a", "b", "c"]))
def test_only_the_last_holder_uncordons_the_node(leaving: list[str]) -> None:
    subject = node()
    for holder in ("a", "b", "c"):
        subject = apply(subject, cordon, holder)
        assert subject["spec"]["unschedulable"]
    for holder in leaving[:-1]:
        subject = apply(subject, uncordon, holder)
        assert subject["spec"]["unschedulable"]
    assert apply(subject, uncordon, leaving[-1]) == node()


def test_a_node_that_somebody_else_cordoned_is_refused() -> None:
    with pytest.raises(PreconditionFailed, match="somebody else cordoned"):
        cordon(node(unschedulable=True), "replace-etcd/cordon.a")


def test_cordon_and_uncordon_are_idempotent() -> None:
    once = apply(node(), cordon, "a")
    assert apply(once, cordon, "a") == once
    back = apply(once, uncordon, "a")
    assert apply(back, uncordon, "a") == back == node()


def test_a_node_that_somebody_uncordoned_is_cordoned_again() -> None:
    once = apply(node(), cordon, "a")
    once["spec"].pop("unschedulable")
    assert apply(once, cordon, "a")["spec"]["unschedulable"]
