"""Programs that are not Python packages: fetched from conda-forge, pinned by hash, kept in the user's cache.

`installed` only reads the cache, so tests and labs never reach the network. `fetch` downloads what is missing; set-up
calls it through `python -m replace_etcd.runtime.programs`. Only a download needs the package py-rattler.
"""

from replace_etcd.runtime.programs.cache import cache_folder, fetch, installed
from replace_etcd.runtime.programs.lock import Program, ProgramUnavailable, locked

__all__ = ["Program", "ProgramUnavailable", "cache_folder", "fetch", "installed", "locked"]
