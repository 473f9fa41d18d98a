"""Everything but the workflows and the activities: models, clients, checks, the command line and the API."""

from replace_etcd import compat

__version__ = "0.6.0.dev0"
"""The only source of the version. A test checks the files that have to repeat it."""

compat.install()
