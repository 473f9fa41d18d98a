"""A check of `make lint`: outside `kubernetes/`, the product reads Kubernetes objects only through their views."""

import ast
import sys
from pathlib import Path

ROOT = Path(__file__).parents[3]
KEYS = ("metadata", "spec", "status")
JSON_OF_A_VIEW = ("json", *KEYS)
EXEMPT = ("kubernetes", "api/middleware.py", "temporal/encryption.py")
"""The two files read a message of ASGI and a payload of Temporal."""


def lookup_in(node):
    """Return the value in which this expression looks something up, and the key; None for another expression."""
    match node:
        case ast.Subscript(value, key, ast.Load()):
            return value, key
        case ast.Call(ast.Attribute(value, "get" | "pop" | "setdefault"), [key, *_]):
            return value, key
        case ast.Compare(key, [ast.In() | ast.NotIn()], [value]):
            return value, key
        case ast.Call(ast.Name("value_at"), [value, ast.List([key, *_])]):
            return value, key
    return None


def lines_with_reads(source):
    for node in ast.walk(ast.parse(source)):
        match lookup_in(node):
            case (_, ast.Constant(key)) if key in KEYS:
                yield node.lineno
            case (ast.Attribute(_, attribute), ast.Constant()) if attribute in JSON_OF_A_VIEW:
                yield node.lineno


def main():
    paths = [
        path
        for folder in ("activities", "replace_etcd", "workflows")
        for path in (ROOT / folder).rglob("*.py")
    ]
    findings = [
        f"{path.relative_to(ROOT)}:{line}: use a field of a view in replace_etcd/kubernetes/objects/"
        for path in sorted([ROOT / "worker.py", *paths])
        if not any(path.is_relative_to(ROOT / "replace_etcd" / exempt) for exempt in EXEMPT)
        for line in lines_with_reads(path.read_text())
    ]
    return "\n".join(findings) or 0


if __name__ == "__main__":
    sys.exit(main())
