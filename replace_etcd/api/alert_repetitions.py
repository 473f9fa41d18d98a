"""Caches the results that this process returned for the alerts of a user cluster, in case they are sent again.

Alertmanager resends a whole notification, even if the API has handled part of it before the request timed out. The
audit database knows the run of each handled alert, but querying it again for every alert would use up the time limit of
each request, so a large notification would never be finished.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from weakref import WeakKeyDictionary

from replace_etcd.api.alerts import AlertResult
from replace_etcd.audit.keeper import AuditKeeper

MAX_USER_CLUSTERS = 10_000
"""The limit for the user clusters in one notification, and for the entries of the cache."""
RESULT_WHEN_REPEATED = {"started": "repeated", "repeated": "repeated", "noted": "noted"}


class AlertResultCache:
    """The results to return when the same alerts arrive again; the oldest entries are evicted first."""

    def __init__(self) -> None:
        self._results: OrderedDict[Hashable, list[AlertResult]] = OrderedDict()

    def results(self, incident: Hashable) -> list[AlertResult] | None:
        """The cached results for these alerts; None if the alerts are not cached and so may still start a run."""
        return self._results.get(incident)

    def keep(self, incident: Hashable, results: list[AlertResult]) -> None:
        """Cache the results if all are final.

        The run of an alert never changes. An alert with any other result may still start a run when it is sent again.
        """
        if any(each.result not in RESULT_WHEN_REPEATED for each in results):
            return
        self._results[incident] = [
            each.model_copy(update={"result": RESULT_WHEN_REPEATED[each.result]}) for each in results
        ]
        if len(self._results) > MAX_USER_CLUSTERS:
            self._results.popitem(last=False)


_by_database: WeakKeyDictionary[AuditKeeper, AlertResultCache] = WeakKeyDictionary()


def result_cache_of(audit: AuditKeeper) -> AlertResultCache:
    """The cache of this process for one audit database; it exists as long as the `AuditKeeper` does."""
    return _by_database.setdefault(audit, AlertResultCache())
