"""The cases of the steps, in a file that is named like their file in `activities/`."""
