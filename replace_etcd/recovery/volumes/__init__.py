"""The recovery Pods, and what their commands read and write on a member's volume.

The worker cannot reach a volume. So a recovery creates one *recovery Pod* for each member, which mounts that member's
volume, and runs its commands there.
"""
