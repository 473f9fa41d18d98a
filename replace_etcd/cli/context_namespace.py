"""Tells the person when the plugin has limited a list to the namespace of the kubeconfig's context."""

from replace_etcd.cli import invocation
from replace_etcd.cli.exits import print_message


def say_which_namespace() -> None:
    """Print the namespace if it came from the context, and the command for all namespaces."""
    if namespace := invocation.current.namespace_of_context:
        only = f"only the namespace {namespace} of your context is searched; for all namespaces: "
        print_message([only, invocation.repeated([*invocation.current.words, "-A"])])
