"""Determines why an etcd or a member has failed, and what cures the failure.

`observation` reads one etcd, and `survey` runs the diagnosis for a command. The rest derives everything from that
observation: `evidence`, the table of `causes`, `judge.py`, and the one action of `next_action.py`.
"""
