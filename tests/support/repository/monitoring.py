"""Reads the Prometheus queries of the dashboard and of the alert rules."""

import json
import re
from typing import Any

import yaml

from tests.support.repository.documents import ROOT

FOLDER = ROOT / "deploy" / "monitoring"
ALERTS, DASHBOARD = FOLDER / "alerts.yaml", FOLDER / "dashboard.json"


def alerts() -> list[dict[str, Any]]:
    return [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]


def panel_queries() -> list[str]:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [target["expr"] for panel in panels for target in panel["targets"]]


def named_metrics() -> set[str]:
    """Return every metric that the queries name."""
    queries = panel_queries() + [rule["expr"] for rule in alerts()]
    return set(re.findall(r"\b(?:replace_etcd|temporal)_\w+", "\n".join(queries)))
