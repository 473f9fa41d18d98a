"""The recovery Pods, and what their commands read and write on a member's volume."""
