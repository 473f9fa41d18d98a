"""Hides every word of a text that is not known to be harmless.

A secret has no form by which to find it, and a worker may not read Secrets to compare. So the rule is reversed: a word
stays only if it consists of short numbers, of the words of error messages in `known_words.txt`, and of words that the
caller knows from elsewhere.
"""

import re
from functools import cache
from pathlib import Path

HIDDEN = "***"
_PART = re.compile(r"[^-_./:=,@?&>\"'`(){}\[\]‘’]+")  # noqa: RUF001 - the quotes of coreutils
"""A part of a path, an address, an option or a name. Any other sign, as passwords have them, belongs to its part."""
_AROUND_WORD = "!?;*<>|#$%&+~\\"
_NUMBER = re.compile(r"v?\d{1,5}(?:[hms]|ms|[kmgt]i|[kmgt]i?b)?|\d+e\+\d\d")  # Helm writes 8.589934592e+09
_TIME_OR_LETTER = re.compile(
    r"(?:\d{4}-\d\d-\d\dt)?\d\d:\d\d:\d\d(?:\.\d+)?z?|^\W{0,2}[a-z]\W{0,2}$|i/o|\(s\)|'[st]\b"
)
"""Single letters are no known words, because a generated password may consist of single letters between signs."""
_SERVICE = re.compile(
    r"""["'(\[]?(?:https?://)?(?:[a-z\d-]+\.){2,3}svc(?:\.[a-z-]+){0,3}(?::\d{1,5})?["')\].,:;]*"""
)
"""A name in the cluster's DNS, without a user or a path. A script often waits for a name that it has put together."""
_ENDINGS = (("s", ""), ("es", ""), ("ed", ""), ("ed", "e"), ("ing", ""), ("ing", "e"))


def words_in(text: str) -> frozenset[str]:
    """Return the words of a text that has no secret, for `without_unknown_words`."""
    return frozenset(re.findall(r"[^\W_]+", text.lower()))


def without_unknown_words(line: str, known: frozenset[str]) -> str:
    """Replace a word as a whole if any of its parts is unknown, so that no piece of a secret stays."""

    def shown(word: re.Match[str]) -> str:
        parts = _PART.findall(_TIME_OR_LETTER.sub("", word[0].lower()).strip(_AROUND_WORD))
        is_known = all(part in known or _is_common(part) for part in parts)
        return word[0] if is_known or _SERVICE.fullmatch(word[0]) else HIDDEN

    return re.sub(r"\S+", shown, line)


def _is_common(word: str) -> bool:
    """Whether this word in lower case is a short number, a usual word of messages, or was hidden already."""
    stems = {word.removesuffix(ending) + stem for ending, stem in _ENDINGS if word.endswith(ending)}
    return word == HIDDEN or bool(_NUMBER.fullmatch(word)) or not _vocabulary().isdisjoint({word, *stems})


@cache
def _vocabulary() -> frozenset[str]:
    return frozenset(Path(__file__).with_name("known_words.txt").read_text(encoding="ascii").split())
