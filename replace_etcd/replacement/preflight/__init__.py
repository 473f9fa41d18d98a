"""The checks that run before a replacement changes anything. Begin with `plan.py`, which has the order of the subjects.

Each subject has one module. It begins with the coroutines that observe and try, because what is worth reading next
depends on earlier verdicts. Its checks follow: pure functions that take frozen values, and return their verdicts.
A *trial* finds out what no object shows, by a dry run, a probe or a short-lived Pod, and leaves nothing behind.
"""
