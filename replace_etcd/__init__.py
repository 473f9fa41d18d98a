"""Everything but the workflows and the activities: models, clients, checks, the command line and the API."""

from replace_etcd import compat

__version__ = "0.3.0"

compat.install()
