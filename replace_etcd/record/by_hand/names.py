"""The shell functions that the manual steps use. Each function tests a condition, reads a value, or waits.

A function that cannot evaluate its condition fails, so that nothing is changed. For example, `absent` succeeds only if
every survivor has answered.
"""

from replace_etcd.etcd.etcdctl import etcdctl
from replace_etcd.kubernetes.edits.stateful_set import stateful_set_name
from replace_etcd.kubernetes.pods.client_pod import CONTAINER, access_in_client_pod, client_pod_name
from replace_etcd.kubernetes.shapes.etcdctl_access import POD, documented_access
from replace_etcd.kubernetes.shapes.flag_in_config_map import is_in_config_map
from replace_etcd.kubernetes.shapes.pod_template import in_pod
from replace_etcd.models.record import Record
from replace_etcd.models.target import ReplacementTarget
from replace_etcd.record.by_hand.shell import Step, command_line, jsonpath, quote
from replace_etcd.settings import Settings

SECONDS = 8
LEADS = r'"member_id":\([0-9]*\),.*"leader":\1,'
"""Matches the status of the leader. The columns of the plain output differ between releases."""


def basics(record: Record, namespace: str, settings: Settings) -> list[str]:
    """Return the shell functions that are needed to take over the record."""
    name = quote(settings.record)
    outcome = f'"{record.outcome.value}"' if record.outcome else "null"
    state = [f'^ "phase": "{record.phase.value}"', f'^ "furthest": "{record.furthest.value}"']
    patterns = " ".join(f"-e {quote(line)}" for line in [*state, f'^ "outcome": {outcome}'])
    return [
        'stop() { echo "STOP: $*" >&2; return 1; }',
        'wait_until() { until "$@" >/dev/null 2>&1; do echo "waiting until: $*"; sleep 1; done; }',
        f'field() {{ kubectl -n {quote(namespace)} get "$1" "$2" --ignore-not-found -o "jsonpath=$3"; }}',
        f"record() {{ field configmap {name} '{{.data.record\\.json}}'; }}",
        f'record_is_unchanged() {{ [ "$(record | grep -c {patterns})" = 3 ]; }}',
        # `second RECORD FIELD` prints a timestamp's seconds after a 1, because the shell would read "09" as octal.
        """second() { printf '%s\\n' "$1" | sed -n "s/^ \\"$2\\": .*T..:..:\\(..\\).*/1\\1/p" | grep .; }""",
        # The lease is shorter than a minute. Its length is known, but not how much is left by this machine's clock.
        # `lease_has_ended` therefore waits for the whole length: `until` minus `updated_at`.
        'lease() ( r=$(record) && a=$(second "$r" updated_at) && b=$(second "$r" until) &&'
        " echo $(((b - a + 60) % 60)) )",
        'lease_has_ended() ( seconds=$(lease) && sleep "$seconds" )',
    ]


def names(record: Record, target: ReplacementTarget, settings: Settings) -> Step:
    """Return the first manual step, which defines the shell functions."""
    return Step(
        "Define shell functions for the steps. This changes nothing. Paste them into every terminal that you use.",
        [
            *basics(record, target.user_cluster, settings),
            *_etcd_functions(target, settings),
            *_member_functions(target),
            *_template_functions(target),
        ],
        explanation="kubectl must point at the cluster in which etcd runs.",
    )


def pods(target: ReplacementTarget) -> list[str]:
    """Return the names of all etcd pods, beginning with the pod that is being replaced."""
    return [target.replica, *(survivor.pod for survivor in target.survivors)]


def _etcd_functions(target: ReplacementTarget, settings: Settings) -> list[str]:
    first = quote(target.survivors[0].pod)
    survivors = command_line([survivor.pod for survivor in target.survivors])
    access, pod, container = target.etcdctl or documented_access(settings), '"$pod"', target.container
    if target.client_secret:
        access = access_in_client_pod(target, settings)
        pod, container = quote(client_pod_name(settings)), CONTAINER
    command = command_line(etcdctl([], access, endpoint=access.endpoint, seconds=SECONDS))
    command = command.replace(POD, """'"$pod"'""")  # the braces of POD made shlex quote this word
    execute = f'kubectl -n {quote(target.user_cluster)} exec {pod} -c {quote(container)} -- {command} "$@"'
    return [
        f"etcdctl_in() ( pod=$1; shift; {execute} )",
        f'members() ( for pod in {survivors}; do etcdctl_in "$pod" member list || exit 1; done )',
        # With authentication by certificate, a follower cannot forward `member promote`.
        # So `leader` prints the pod of the leader, or else the first survivor.
        f'leader() ( for pod in {survivors}; do etcdctl_in "$pod" endpoint status -w json |'
        f' grep -q {quote(LEADS)} && echo "$pod" && exit; done; echo {first} )',
        f"voters() {{ etcdctl_in {first} member list | grep -c ', started, .*, false$'; }}",
        f'healthy() ( for pod in {command_line(pods(target))}; do etcdctl_in "$pod" endpoint health || exit 1; done;'
        f' [ "$(voters)" = {target.voters} ] )',
    ]


def _member_functions(target: ReplacementTarget) -> list[str]:
    """Return functions that find the new member by its name and peer URLs, and the old member by its ID.

    They match lines of `member list`, whose last column says whether the member is a learner:
    `8e9e05c52164694d, started, etcd-1, PEER_URLS, CLIENT_URLS, false`. `removed` is about the old member. The others
    are about any member with the replica's name or peer URL, which is the new member once the old one is removed.
    """
    patterns = command_line([word for url in target.peer_urls for word in ("-e", url)])
    listed = 'seen=$(members) && [ -n "$seen" ] &&'
    return [
        f"of_member() {{ grep -F -e {quote(f', {target.member_name}, ')} {patterns}; }}",
        f'removed() {{ {listed} ! echo "$seen" | grep {quote(f"^{target.member_id},")}; }}',
        f'absent() {{ {listed} ! echo "$seen" | of_member; }}',
        "listed() { members | of_member; }",
        "started() { members | of_member | grep ', started, '; }",
        f'unstarted() {{ {listed} echo "$seen" | of_member &&'
        " ! echo \"$seen\" | of_member | grep ', started, '; }",
        "voter() { members | of_member | grep ', started, .*, false$'; }",
        f"new_id() {{ etcdctl_in {quote(target.survivors[0].pod)} member list | of_member | cut -d, -f1; }}",
    ]


def _template_functions(target: ReplacementTarget) -> list[str]:
    stateful_set = quote(stateful_set_name(target))
    all_pods = command_line(pods(target))
    revisions = r"""'{range .items[*]}{.metadata.labels.controller-revision-hash}{"\n"}{end}'"""
    listing = f"kubectl -n {quote(target.user_cluster)} get pods {all_pods} -o jsonpath={revisions}"
    generations = "'{.metadata.generation} {.status.observedGeneration}'"
    return [
        f"flag() {{ field statefulset {stateful_set} {jsonpath(target.flag.path)}; }}",
        _flag_in(target),
        f'has_old_flag() {{ [ "$(flag_in "$1")" = {as_printed(target.flag.original)} ]; }}',
        f"observed() ( both=$(field statefulset {stateful_set} {generations});"
        ' [ -n "${both#* }" ] && [ "${both% *}" = "${both#* }" ] )',
        f"revision() {{ field statefulset {stateful_set} '{{.status.updateRevision}}'; }}",
        f'pods_match_template() {{ [ "$({listing} | sort -u)" = "$(revision)" ]; }}',
    ]


def _flag_in(target: ReplacementTarget) -> str:
    """Return the function that prints a pod's flag, or the name of the ConfigMap that sets the flag.

    The ConfigMap is searched for by name, because an injected container may have shifted its position in the pod.
    """
    if not is_in_config_map(target.flag):
        return f'flag_in() {{ field pod "$1" {jsonpath(in_pod(target.flag), target.container)}; }}'
    container = f'.spec.containers[?(@.name=="{target.container}")]'
    sources = (
        f"{{{container}.envFrom[*].configMapRef.name}}",
        f"{{{container}.env[*].valueFrom.configMapKeyRef.name}}",
        "{.spec.volumes[*].configMap.name}",
    )
    either = command_line([target.flag.existing, target.flag.original])
    return (
        f'flag_in() ( names=$(field pod "$1" {quote(" ".join(sources))}) || exit 1; for name in {either}; do'
        ' case " $names " in *" $name "*) echo "$name"; exit;; esac; done )'
    )


def as_printed(text: str) -> str:
    """Quote a text for comparison with the output of `$(...)`, which strips trailing newlines."""
    return quote(text.rstrip("\n"))
