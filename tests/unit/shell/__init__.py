"""Runs ShellCheck on all our shell: the files, the scripts inside Python, and the instructions in a record."""
