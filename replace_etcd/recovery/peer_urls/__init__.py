"""The update of the peer URLs of members whose pods have other names than the member list. No pod is stopped.

`plan.py` finds the stale URLs, decides whether `member update` is safe, and writes the plan. It also has the checks of
a restore that changes the URLs instead. `verdicts.py` has the decisions that the update makes between its reads. The
activities are in `activities/recovery_peer_urls.py`, and `workflows/recovery/update_peer_urls.py` has their order.
"""
