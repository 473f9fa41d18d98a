"""Names of task queues, for workflows, workers and clients alike."""


def waits_of(task_queue: str) -> str:
    """The second task queue of a worker, for steps that wait."""
    return f"{task_queue}.waits"
