"""The logic behind a replacement: the `preflight` and its plan, the trials in the `utility` Pod, and the `drill`.

The steps are in activities/replacement/, and their order is in workflows/replacement/.
"""
