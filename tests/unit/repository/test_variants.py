"""The table of the end-to-end replacements: each part of it has what it promises."""

import itertools

from lab.fixture.shapes import SHAPES
from tests.support.variants import ALL, IN_CI, PAIRWISE


def pairs(rows: list[tuple[str, ...]]) -> set[tuple[object, ...]]:
    """Every two values that meet in a row, each with its column."""
    return {pair for row in rows for pair in itertools.combinations(enumerate(row), 2)}


def test_every_value_is_in_ci() -> None:
    assert {each for variant in IN_CI for each in enumerate(variant.key)} == {
        each for variant in ALL for each in enumerate(variant.key)
    }


def test_every_pair_of_values_is_played_with_its_shapes_and_options() -> None:
    assert pairs([variant.key for variant in PAIRWISE]) == pairs([variant.key for variant in ALL])
    assert {variant.key for variant in PAIRWISE} <= {variant.key for variant in ALL}
    assert len({variant.key for variant in ALL}) == len(ALL) == 96


def test_the_shapes_that_are_carried_out_are_in_ci() -> None:
    """But one: it is refused unless the other nodes are cordoned."""
    assert {shape for variant in IN_CI for shape in variant.shapes} == set(SHAPES) - {"network-disks"}
