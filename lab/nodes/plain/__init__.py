"""Runs the containers of the simulated nodes as plain processes, on a machine that denies namespaces.

A container then sees the machine's files and the machine's network. So each pod gets an address of the loopback
(addresses.py), and the paths and addresses in each command are translated (translation.py). A translation works on text
and can miss a path. Two guards make that harmless: no container starts if one of its mount paths exists on the machine
(launcher.py), and the kernel confines each container to its volumes (landlock.py).
"""
