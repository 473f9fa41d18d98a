"""Which remedies have commands, and whether a test has really run the commands of a remedy."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[4]
PRODUCT = ("replace_etcd", "activities", "workflows")
NOT_BUILDERS = (
    "models.stored_",
    "replacement.preflight.facts.remedy_to_edit",
    "membership.planned_stops._refusals",
)
"""These only pass on the commands that another function, or an earlier release, has built."""
ABOUT_THE_SETUP = (
    "cli.commands.doctor.",
    "temporal.replacements.no_worker",
    "temporal.replacements.no_answer",
)
"""The commands of these remedies start a worker or configure Temporal, and so reach no etcd."""
ONLY_READ = (
    "diagnosis.advice.missing_evidence.",
    "diagnosis.evidence.readiness._to_read_log",
    "diagnosis.next_action._",
    "diagnosis.next_action.next_action",
    "diagnosis.advice.outside_template.dns_pods",
    "replacement.drill.members.remedy_to_diagnose",
    "replacement.preflight.attempt.remedy_for_failed_check",
    "diagnosis.survey.direct.next_step",
)
"""These add a command that shows a pod, a log, a plan, a new diagnosis or whether the API server is ready."""
NEEDS_CSI = ("diagnosis.advice.outside_template.expansion",)
"""No lab has a driver that expands a volume."""
WORD = re.compile(r"[\w.:/=<>@-]+")
PLACEHOLDER = re.compile(r"<.*>|\b[A-Z][A-Z_]+\b")


def builders_in(path, text):
    """Return the functions of a source file that build a `Remedy` with commands, each as `module.function`."""
    module = path.removeprefix("replace_etcd/").removesuffix(".py").replace("/", ".")
    return {
        f"{module}.{function.name}"
        for function in ast.walk(ast.parse(text))
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
        and any(map(_builds_commands, ast.walk(function)))
    }


def _builds_commands(node):
    if not isinstance(node, ast.Call):
        return False
    called = ast.unparse(node.func)
    if called == "Remedy.of" or called.endswith((".then", ".with_aid")):
        return len(node.args) > 1
    return called.endswith((".remedy_to_edit", ".with_commands"))


def builders():
    """Return every function of the product that builds a remedy with commands."""
    sources = {path: path.read_text() for folder in PRODUCT for path in (ROOT / folder).rglob("*.py")}
    found = [
        builders_in(str(path.relative_to(ROOT)), text)
        for path, text in sources.items()
        if "Remedy" in text or "remedy_to_edit(" in text
    ]
    exempt = (*NOT_BUILDERS, *ABOUT_THE_SETUP, *ONLY_READ, *NEEDS_CSI)
    return {name for name in set().union(*found) if not name.startswith(exempt)}


def is_run_by(command, executed):
    """Whether a command line has the arguments of a remedy's command, in their order.

    A test may add options, fill in a placeholder, and name the program by its path.
    """
    words = iter(WORD.findall(executed))
    return all(word in words for word in WORD.findall(command)[1:] if not PLACEHOLDER.search(word))


def is_carried_out(remedy, built, executed):
    """Whether a command line ran one of the commands that this function has built."""
    commands = {command for builder, commands in built if builder == remedy for command in commands}
    return any(is_run_by(command, line) for command in commands for line in executed)
