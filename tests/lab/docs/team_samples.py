"""The transcripts of the pages for a team, from one incident with a lab, a shared worker and the API.

Each command is read from its page, and runs in a shell with only the API's address changed.
`python -m tests.lab.docs.team_samples` rewrites the outputs; test_samples.py checks that they are current.
"""

import asyncio
import json
import os
import re
import sys
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from lab.binaries import temporal_program
from replace_etcd.temporal.replacements import handle
from tests.lab.docs.samples import as_shown, excerpt, rewrite_pages
from tests.lab.ui.incident import GUIDE, incident_tools
from tests.support.backends.lab import lab_backend, newer_etcd
from tests.support.lab.kubectl import Kubectl
from tests.support.product import NAMESPACE, running_product
from tests.support.replacements.afterwards import BLOCKING
from tests.support.repository.documents import ROOT, samples_of
from tests.support.waiting import until

ALERTS, API, AUDIT, CLIENTS = (
    f"docs/team/{name}.md" for name in ("monitoring", "api", "audit", "temporal-clients")
)
COMPENSATION = "docs/symptoms/run-must-stop-or-continue.md"
PAGES = {page: tuple(samples_of(page)) for page in (ALERTS, API, AUDIT, CLIENTS, COMPENSATION)}
"""The commands that each page shows."""
ADDRESS = "http://127.0.0.1:8080"
OMITTED = {
    "temporal workflow metadata": r"(?<=Metadata:\n).*?(?=^  Current Details)|^#### Your answer.*",
    "replace-etcd status": r"\A.*?(?=^failed)",
    "replace-etcd audit show": r"^\n[\d:]+ plan 1.*",
}
"""The lines of a long output that a page leaves out, by the beginning of the command."""
REFUSAL = "only the platform team may uncordon a node"
RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes"]}
STAYS_CORDONED = "has(object.spec.unschedulable) || !has(oldObject.spec.unschedulable)"
POLICY = {
    "ValidatingAdmissionPolicy": {
        "matchConstraints": {"resourceRules": [RULE]},
        "validations": [{"expression": STAYS_CORDONED, "message": REFUSAL, "reason": "Forbidden"}],
    },
    "ValidatingAdmissionPolicyBinding": {"policyName": "cordons", "validationActions": ["Deny"]},
}


async def capture(directory):
    """Send an alert, decline one run, let a second roll back, approve a third, and read the audit."""
    (alert,), (metadata,), (start, state, approval, own_approval) = PAGES[ALERTS], PAGES[CLIENTS], PAGES[API]
    start_in_temporal = re.search(
        r"```sh\n(temporal workflow start.*?)```", (ROOT / CLIENTS).read_text(), re.S
    )
    transcripts = {}
    async with running_product(lab_backend(newer_etcd()), directory) as product:
        product.environment["REPLACE_ETCD_SNAPSHOT_DIR"] = str(directory / "snapshots")
        (directory / "snapshots").mkdir()
        await product.destroy()
        async with incident_tools(product) as incident:
            folders = (Path(temporal_program()).parent, Path(sys.executable).parent, os.environ["PATH"])
            environment = product.environment | {
                "PATH": os.pathsep.join(map(str, folders)),
                "HOME": str(directory),
                "COLUMNS": "96",
                "TOKEN": incident.secrets["ann"],
                "TOKEN_OF_BOB": incident.secrets["bob"],
                "ALERT_TOKEN": incident.secrets["alertmanager"],
            }

            async def record(page, command):
                output = await _output_of(command.replace(ADDRESS, incident.api), environment)
                shown = _shortened(command, output.replace(incident.api, ADDRESS))
                transcripts[page, command] = as_shown(shown, directory, {})
                return output

            async def waiting_run():
                run = handle(product.client, f"replace-etcd.{NAMESPACE}", None)

                async def waits():
                    return (await product.progress(run)).waiting_for == "approval"

                await until(waits, within=180)
                return run

            (directory / "alert.json").write_text(re.search(r"```json\n(.*?)```", GUIDE, re.DOTALL)[1])
            await record(ALERTS, alert)
            await incident.notice("planned")

            await _output_of(start_in_temporal[1], environment)
            run = await waiting_run()
            await record(CLIENTS, metadata)
            await run.execute_update("decline", {"approver": "alice"})
            await product.result(run)

            async def status_quotes_the_policy():
                return REFUSAL in " ".join((await record(COMPENSATION, *PAGES[COMPENSATION])).split())

            async with _neither_drain_nor_uncordon(product):
                run = await product.start(requested_by="ann", drain="node", limits={"drain": "PT8S"})
                await product.reach(run, "uncordon_node")
                await until(status_quotes_the_policy, within=120)
            assert (await product.result(run)).outcome == "rolled_back"

            environment["ID"] = json.loads(await record(API, start))["id"]
            run = await waiting_run()
            for command in (state, own_approval, approval):
                await record(API, command)
            assert (await product.result(run)).outcome == "replaced"
            for command in PAGES[AUDIT]:
                await record(AUDIT, command)
    return transcripts


@asynccontextmanager
async def _neither_drain_nor_uncordon(product):
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "cordons"}}
    objects = [BLOCKING, *(head | {"kind": kind, "spec": spec} for kind, spec in POLICY.items())]
    file = product.directory / "obstacles.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    kubectl = Kubectl(product.lab.kubeconfig, BLOCKING["metadata"]["namespace"], product.directory)
    await kubectl("create", f"--filename={file}")
    yield
    await kubectl("delete", f"--filename={file}")


def _shortened(command, output):
    for beginning, omitted in OMITTED.items():
        if command.startswith(beginning):
            return excerpt(output, omitted)
    return output


async def _output_of(command, environment):
    process = await asyncio.create_subprocess_exec(
        *("bash", "-o", "pipefail", "-c", command),
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=environment,
        cwd=environment["HOME"],
    )
    output, _ = await asyncio.wait_for(process.communicate(), 120)
    assert process.returncode == 0, f"{command}\n{output.decode()}"
    return output.decode()


if __name__ == "__main__":
    with TemporaryDirectory() as name:
        rewrite_pages(asyncio.run(capture(Path(name))))
