"""Runs every situation on one lab, and ends with a table of situation, verdict and the plan's first line."""

import pytest

from tests.nodes import causes, failures
from tests.nodes.situation import broken_promises, play, produce

pytestmark = [pytest.mark.needs("real nodes"), pytest.mark.asyncio(loop_scope="module")]

SITUATIONS = [*causes.SITUATIONS, *failures.SITUATIONS]


@pytest.fixture(scope="module")
def table(add_to_summary):
    rows = [("SITUATION", "VERDICT", "SENTENCE")]
    yield rows
    names, verdicts = (max(len(row[column]) for row in rows) for column in (0, 1))
    for name, verdict, sentence in rows:
        add_to_summary(f"{name:{names}}  {verdict:{verdicts}}  {sentence}")


@pytest.mark.parametrize("situation", [each.parameter() for each in SITUATIONS])
async def test_situation_gets_the_expected_verdict(product, table, situation):
    table.append((situation.name, "error", "the test ended before the verdict"))
    await produce(product, situation)
    before = await product.lab.evidence()
    played = await play(product, situation)
    after_removal = " after the removal" if played.removed and played.verdict != "replaced" else ""
    table[-1] = (situation.name, played.verdict + after_removal, played.sentence)
    await product.lab.stop_traffic()
    assert broken_promises(situation, played, before, await product.lab.evidence()) == []
    assert situation.verdict in (None, played.verdict), played.reason or played.plan
    assert [words for words in situation.says if words not in played.plan] == [], played.plan
    assert [words for words in situation.never_says if words in played.plan] == [], played.plan
