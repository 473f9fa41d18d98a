"""What the files on a volume say about whether a key was ever written."""

from dataclasses import replace

import pytest

from replace_etcd.recovery.witness import VolumeWitness
from tests.unit.recovery.logs import IDLE, volume

DAMAGED_LOG = (1, 1, IDLE), None


@pytest.mark.parametrize(
    ("records", "database", "problem", "has_data"),
    [
        pytest.param(DAMAGED_LOG, (5, 2), "", False, id="a database without a key"),
        pytest.param(DAMAGED_LOG, None, "", None, id="no database"),
        pytest.param(DAMAGED_LOG, (5, 2), "a page is torn", None, id="only its previous state"),
        pytest.param(
            ((1, 1, IDLE), (2, 2, IDLE), 2), None, "it is torn", False, id="a whole log without a key"
        ),
        pytest.param(((8, 2, IDLE), 8), None, "it is torn", None, id="a log without its beginning"),
        pytest.param((*DAMAGED_LOG, (6, 2), (7, 2)), (5, 2), "", True, id="writes after the damage"),
    ],
)
def test_damage_may_hide_data_unless_the_other_file_shows_that_there_is_none(
    records, database, problem, has_data
):
    files = volume("a", *records, database=database)
    files.databases = [replace(each, compacted=0) for each in files.databases]
    files.database_problem = problem
    files.size = 4096 if database or problem else 0
    assert VolumeWitness(files, None).past.has_data is has_data
