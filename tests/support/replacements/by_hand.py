"""The commands of kubectl in a record's manual instructions."""

NO_WAIT_FOR_THE_LEASE = 'sleep() { [ "$1" = 30 ] || command sleep 0.1; }'


def kubectl_part(text: str) -> str:
    """Return the subshell that a person pastes. No attempt is alive in a test, so its lease is not waited out."""
    return NO_WAIT_FOR_THE_LEASE + text[text.index("\n(\n") : text.index("\n)\n") + 2]
