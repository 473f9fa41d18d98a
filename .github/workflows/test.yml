name: test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call: # by release.yml

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version: "3.15"
      - run: make docs
      # Ubuntu restricts user namespaces, and without them the tests that start a lab are deselected.
      - run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - run: make test ARGS=--max-warnings=0
