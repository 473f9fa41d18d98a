"""The plugin takes a missing namespace from the kubeconfig's context, which a list must not do in silence."""

from replace_etcd.cli import invocation
from replace_etcd.cli.exits import print_message


def say_which_namespace() -> None:
    """Say that a list is limited to the context's namespace, which nobody has typed."""
    if namespace := invocation.current.namespace_of_context:
        only = f"only the namespace {namespace} of your context is searched; for all namespaces: "
        print_message([only, invocation.repeated([*invocation.current.words, "-A"])])
