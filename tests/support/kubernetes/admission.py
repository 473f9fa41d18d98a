"""Creates a ValidatingAdmissionPolicy, as the owner of an admin cluster might."""

from typing import Any

from lab.kube_client import KubeClient

API = "admissionregistration.k8s.io/v1"
PATH = f"/apis/{API}/validatingadmission"


async def deny(
    admin: KubeClient, name: str, operation: str, resource: str, *, but: str = "false", message: str
) -> None:
    """Deny an operation with a message, unless the expression `but` is true. The policy takes effect after a delay."""
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": [resource]}
    spec = {
        "failurePolicy": "Fail",
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": but, "message": message}],
    }
    binding = {"policyName": name, "validationActions": ["Deny"]}
    for kind, suffix, of_it in (
        ("ValidatingAdmissionPolicy", "policies", spec),
        ("ValidatingAdmissionPolicyBinding", "policybindings", binding),
    ):
        body: dict[str, Any] = {"apiVersion": API, "kind": kind, "metadata": {"name": name}, "spec": of_it}
        await admin.request("POST", f"{PATH}{suffix}", body=body)


async def admit_again(admin: KubeClient, name: str) -> None:
    """Delete the policy that `deny` created."""
    await admin.request("DELETE", f"{PATH}policybindings/{name}")
