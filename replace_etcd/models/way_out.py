"""A remedy as structured data, so that tests can run the commands that are recommended to people."""

from replace_etcd.models import Message


class WayOut(Message):
    """The remedy for a problem: a sentence, the commands in their order, and what remains to be done afterwards.

    Each command is one line for a POSIX shell. No command may restart a survivor.
    """

    sentence: str
    commands: list[str] = []
    afterwards: str = ""

    def __str__(self) -> str:
        text = f"{self.sentence}: {'; '.join(self.commands)}" if self.commands else self.sentence
        return f"{text}; {self.afterwards}" if self.afterwards else text
