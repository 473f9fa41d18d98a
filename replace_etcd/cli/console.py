"""The console through which the commands print. Only its own styles reach the terminal as control sequences."""

from collections.abc import Iterable

from rich.console import Console, ConsoleOptions, RenderableType
from rich.segment import Segment
from rich.text import Span, Text

from replace_etcd.runtime.control_characters import CONTROL_CHARACTER, escaped


def new_console(*, stderr: bool = False) -> Console:
    """A console that inserts no line breaks, and shows the control characters of a text instead of sending them."""
    return _EscapingConsole(stderr=stderr, soft_wrap=True, highlight=False, emoji=False)


def print_plain(text: str, *, stderr: bool = False) -> None:
    """Print a text without styles."""
    new_console(stderr=stderr).print(text, markup=False)


class _EscapingConsole(Console):
    def render(self, renderable: RenderableType, options: ConsoleOptions | None = None) -> Iterable[Segment]:
        """Escape control characters. Rich calls this for every text before it wraps that text, also in a table."""
        if isinstance(renderable, str):
            renderable = escaped(renderable)
        elif isinstance(renderable, Text) and CONTROL_CHARACTER.search(renderable.plain):
            renderable = _escaped_text(renderable)
        return super().render(renderable, options)


def _escaped_text(text: Text) -> Text:
    def moved(offset: int) -> int:
        return len(escaped(text.plain[:offset]))

    shown = text.blank_copy(escaped(text.plain))
    shown.spans = [Span(moved(span.start), moved(span.end), span.style) for span in text.spans]
    return shown
