"""What a run means to a person, for every medium: the command line, the API, the pages, the Web UI and Events.

`view` is the state of one run, `phases` has a table for each procedure, and `answers` has the questions and their
answers. `web_ui` renders them for Temporal's Web UI. Workflow code imports all of these but `view`, so they do no I/O.
"""
