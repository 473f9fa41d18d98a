"""What every run is made of, and what a run means to a person.

`step` declares an activity, `toolbox` has its dependencies, and `step_errors` converts its errors.

`view` has the state of one run for every medium, `situations` what a run reports, and `answers` the questions and their
answers. `web_ui` renders them for Temporal's Web UI. Workflow code imports the last three, so they do no I/O.
"""
