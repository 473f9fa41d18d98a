"""Everything but the workflows and the activities: models, clients, checks, the command line and the API."""

from replace_etcd.version import __version__

__all__ = ["__version__"]
