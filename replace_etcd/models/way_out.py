"""Advice as data, so that a test can run the commands that a person is told to run."""

from replace_etcd.models import Message


class WayOut(Message):
    """What repairs a problem: a sentence, the commands in their order, and what remains to be done after them.

    Each command is one line for a POSIX shell. No command may restart a survivor.
    """

    sentence: str
    commands: list[str] = []
    afterwards: str = ""

    def __str__(self) -> str:
        text = f"{self.sentence}: {'; '.join(self.commands)}" if self.commands else self.sentence
        return f"{text}; {self.afterwards}" if self.afterwards else text
