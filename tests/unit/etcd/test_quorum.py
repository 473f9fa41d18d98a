"""The arithmetic of quorum, by its properties."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replace_etcd.etcd.quorum import quorum, tolerance, tolerance_while_replacing

voters = st.integers(min_value=1, max_value=15)


@given(voters)
def test_two_quorums_always_share_a_voter(n: int) -> None:
    assert 2 * quorum(n) > n
    assert quorum(n) <= n


@given(voters, voters)
def test_a_quorum_is_lost_exactly_when_the_tolerance_is_negative(n: int, healthy: int) -> None:
    assert (tolerance(n, healthy) >= 0) == (healthy >= quorum(n))


@given(st.integers(min_value=2, max_value=15), st.integers(min_value=0, max_value=15))
def test_a_learner_is_never_worse_than_a_voter(n: int, healthy: int) -> None:
    as_learner = tolerance_while_replacing(n, healthy, learner=True)
    assert as_learner >= tolerance_while_replacing(n, healthy, learner=False)


def test_three_voters_with_one_failed_tolerate_no_further_failure() -> None:
    assert tolerance_while_replacing(3, 2, learner=True) == 0
    assert tolerance_while_replacing(3, 2, learner=False) == 0
    assert tolerance_while_replacing(3, 1, learner=True) < 0


def test_five_voters_with_one_failed_tolerate_one_more() -> None:
    assert tolerance_while_replacing(5, 4, learner=True) == 1


def test_five_voters_with_two_failed_keep_the_quorum_during_a_replacement() -> None:
    assert tolerance_while_replacing(5, 3, learner=True) == 0


@pytest.mark.parametrize(("count", "needed"), [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4)])
def test_the_quorum_is_the_smallest_majority(count: int, needed: int) -> None:
    assert quorum(count) == needed


@pytest.mark.parametrize(
    ("count", "healthy", "as_learner", "as_voter"), [(2, 1, 0, -1), (4, 2, 0, -1), (4, 3, 1, 0), (6, 5, 2, 1)]
)
def test_a_new_voter_raises_the_quorum_of_an_even_cluster(
    count: int, healthy: int, as_learner: int, as_voter: int
) -> None:
    assert tolerance_while_replacing(count, healthy, learner=True) == as_learner
    assert tolerance_while_replacing(count, healthy, learner=False) == as_voter
