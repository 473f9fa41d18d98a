"""A few seeds of the explorer on a lab, so that `make explore` keeps working."""

import pytest

from tests.lab.explorer.run import main

pytestmark = [pytest.mark.tier("ci"), pytest.mark.needs("namespaces"), pytest.mark.timeout(600)]


@pytest.mark.parametrize(
    "words", ["--seed 1", pytest.param("--model --seeds 3 --jobs 3", marks=pytest.mark.tier("all"))]
)
def test_random_faults_leave_the_user_cluster_as_good_as_before(words, tmp_path):
    assert main([*words.split(), "--keep", str(tmp_path)]) == 0
