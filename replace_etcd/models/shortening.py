"""Shortens a `Failure` to fit a size limit, without flattening it to text. A command is never cut."""

from collections.abc import Callable, Iterator

from replace_etcd.models.failure import Failure

SHORTEST = 100
"""No statement is cut to fewer characters than this."""


def shortened(failure: Failure, *, fits: Callable[[Failure], bool]) -> Failure:
    """Return the failure itself if it fits; otherwise the longest of its shorter forms that fits, or the shortest."""
    for form in _forms(failure):
        if fits(form):
            break
    return form


def _forms(failure: Failure) -> Iterator[Failure]:
    """Yield ever shorter forms: first the longest statements are cut, then findings are dropped, and then remedies."""
    yield failure
    length = max(map(len, (failure.cause, failure.said, *failure.findings)))
    while length > SHORTEST:
        length = max(SHORTEST, length * 9 // 10)
        yield _with_statements_of(length, failure)
    short = _with_statements_of(SHORTEST, failure)
    kept = len(short.findings)
    findings = short.findings
    while kept:
        kept = kept * 9 // 10
        findings = [*short.findings[:kept], f"and {len(short.findings) - kept} more"]
        yield short.model_copy(update={"findings": findings})
    for kept in reversed(range(len(short.remedies))):
        left_out = f"remedies that are too long to be shown: {len(short.remedies) - kept}"
        yield short.model_copy(update={"findings": [*findings, left_out], "remedies": short.remedies[:kept]})


def _with_statements_of(length: int, failure: Failure) -> Failure:
    def cut(text: str) -> str:  # a tool names the operation first, and the cause last
        return text if len(text) <= length else f"{text[: length // 2]}…{text[-(length // 2) :]}"

    findings = [*map(cut, failure.findings)]
    return failure.model_copy(
        update={"cause": cut(failure.cause), "said": cut(failure.said), "findings": findings}
    )
