"""What a run means to a person, for every medium: the command line, the API, the pages, the Web UI and Events.

`view` has the state of one run, `situations` what a run reports, and `answers` the questions and their answers.
`web_ui` renders them for Temporal's Web UI. Workflow code imports the modules other than `view`, so they do no I/O.
"""
