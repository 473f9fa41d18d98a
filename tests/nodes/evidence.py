"""Saves what Kubernetes and etcd say in a situation, as files to read when a verdict is in doubt."""

import asyncio

from lab.fixture.names import NAMESPACE
from tests.support.lab.kubectl import KubectlError

KINDS = "pods events statefulsets controllerrevisions persistentvolumeclaims persistentvolumes nodes resourcequotas"
QUESTIONS = ("endpoint status", "endpoint health", "endpoint hashkv", "alarm list", "member list")


async def save_evidence(stage, folder, namespace=NAMESPACE):
    """One file for each answer; a command that fails leaves its error instead."""
    folder.mkdir(parents=True, exist_ok=True)

    def kubectl(*words):
        return stage.kubectl(*words, f"--namespace={namespace}")

    async def save(file, answer):
        try:
            text = await answer
        except KubectlError as error:
            text = f"FAILED\n{error}"
        (folder / file).write_text(text)

    async def of_pod(pod):
        await save(f"{pod}.log", kubectl("logs", pod, "--tail=200"))
        await save(f"{pod}.previous.log", kubectl("logs", pod, "--previous", "--tail=200"))
        for question in QUESTIONS if namespace == NAMESPACE else ():
            answer = stage.etcdctl(*question.split(), "--write-out=json", "--command-timeout=3s", member=pod)
            await save(f"{pod}.{question.replace(' ', '-')}.json", answer)

    await asyncio.gather(
        *(save(f"{kind}.json", kubectl("get", kind, "--output=json")) for kind in KINDS.split())
    )
    await save("namespace.json", kubectl("get", "namespace", namespace, "--output=json"))
    pods = [pod["metadata"]["name"] for pod in await stage.kube.list("pods", namespace)]
    members = stage.shape.replicas(stage.options.members) if namespace == NAMESPACE else pods
    await asyncio.gather(*map(of_pod, members))
