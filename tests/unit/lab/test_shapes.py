"""The lab's options and probes fit its definitions of other products' etcd."""

from typing import get_args

import pytest

from lab.etcd_release import has_livez
from lab.fixture.hosted import hosted
from lab.options import LabOptions


def test_every_definition_is_an_option():
    (names, _) = get_args(LabOptions.model_fields["shape"].annotation)
    assert set(get_args(names)) == set(hosted())


@pytest.mark.parametrize(
    ("version", "has"), [("3.4.23", False), ("3.5.1", False), ("3.5.11", True), ("3.6.0", True)]
)
def test_an_old_etcd_is_probed_at_other_paths(version, has):
    assert has_livez(f"etcd Version: {version}\nGit SHA: abc\n") is has
