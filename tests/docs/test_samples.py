"""The README's sample is what the command prints, and no command prints the notation of Python."""

import re

import pytest

from tests.docs.samples import PAGE, PLAN, SAMPLE, SHOWN, capture, outdated_lines, renamed

SAMPLES = dict(SAMPLE.findall(PAGE.read_text()))


def test_each_sample_has_a_command_that_is_run():
    assert list(SAMPLES) == [renamed(command) for command in SHOWN]
    assert all(SAMPLES.values())


@pytest.mark.tier("all")
@pytest.mark.timeout(600)
@pytest.mark.needs("namespaces")
async def test_the_samples_match_the_output_of_the_commands(tmp_path):
    outputs = await capture(tmp_path)
    plan = [line for line in outputs[PLAN].splitlines() if "waiting for the plan" not in line]
    assert (len(plan) < 24, max(map(len, plan)) <= 80) == (True, True), "a plan is one screen"
    assert not re.findall(r".*(?:[\[{]'|\bNone\b).*", "".join(outputs.values())), "the notation of Python"
    for command in SHOWN:
        output = renamed(outputs[command])
        assert not outdated_lines(SAMPLES[renamed(command)], output), (
            f"run: python -m tests.docs.samples\n{output}"
        )


def test_the_comparison_ignores_times_and_ids_but_not_wording():
    sample = "  7.7 s  done  remove_member  0.95 s  member 33be82e64940c11b"
    assert outdated_lines(sample, "12.1 s  done  remove_member  1 min 3 s  member 7ff14a7a38d909fd") == []
    assert outdated_lines(sample, "7.7 s  done  remove_member  0.95 s  removed 33be82e64940c11b") == [sample]
