"""The command line, `replace-etcd`: a client of Temporal, and the lab for trying a replacement on one machine.

`app.py` lists the commands, `commands/` has the options and the body of each command, and `render/` formats output.
"""

# This import makes the attribute `replace_etcd.cli.app` the Typer application, and not the module of that name.
# `from replace_etcd.cli.app import ...` still reads from the module.
from replace_etcd.cli.app import app, main

__all__ = ["app", "main"]
