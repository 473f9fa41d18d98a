"""Progress output of the benchmarks."""


def say(words: str) -> None:
    """Print a line without buffering."""
    print(words, flush=True)  # noqa: T201 - the program's output
