"""The recovery Pods, and what their commands read and write on a member's volume.

The worker cannot reach a volume, so a recovery runs its commands in one recovery Pod for each member.
"""
