"""The manual steps after the removal: add a new member, then restore everything else.

`--initial-cluster-state=existing` and `OnDelete` stay until all voters have started. Before that, no pod may be
restarted and the flag must not be restored (docs/contributors/safety.md#the-runbook, steps 7 and 8).
"""

from replace_etcd.etcd.member_id_file import fill_command
from replace_etcd.kubernetes.edits.cordon import HOLDER_PREFIX
from replace_etcd.kubernetes.edits.headless_service import ALL_PODS, widen_by_kubectl
from replace_etcd.kubernetes.edits.patches import replaced, tested
from replace_etcd.kubernetes.edits.stateful_set import restore_hooks, suspend_hooks
from replace_etcd.kubernetes.placement.storage import KEPT_FOR, RETAIN
from replace_etcd.kubernetes.pods import wipe
from replace_etcd.kubernetes.pods.kept_data import HISTORY
from replace_etcd.kubernetes.pods.trial_pod import trial_pod, trial_pod_name
from replace_etcd.kubernetes.pods.utility_pod import CONTAINER, data_directory, utility_pod
from replace_etcd.models.in_words import in_words
from replace_etcd.models.phase import Phase
from replace_etcd.models.variants import ON_DELETE
from replace_etcd.record.by_hand import next_volume
from replace_etcd.record.by_hand.names import as_printed, pods
from replace_etcd.record.by_hand.shell import Step, as_json, command_line, fed, quote
from replace_etcd.record.by_hand.steps import Steps

UNLESS_LISTED = "Does nothing if the new member is listed already."


class Completion(Steps):
    """The manual steps from the removal of the old member until the cluster has all its voters again.

    The constants are the sentences of the instructions that depend on who adds the new member.
    """

    NEXT_AFTER_WIPE = "The new member has to be added next."
    NODE_AFTER_STOP = (
        "{node} is schedulable. If {replica} restarts again and again with existing, that is harmless."
    )
    EDITS_TO_KEEP = "set the flag back to new, change updateStrategy from OnDelete, "
    HOW_IT_JOINS = "etcd refuses to promote a learner until it is in sync, so the command is repeated."

    def until_start(self, furthest: Phase, *, stopped: bool) -> list[Step]:
        """Return the steps from the removal to the start of the new member, except those that are certainly done.

        A replacement that has stopped has uncordoned the node, so the pod may have written to the data directory. The
        directory is then emptied again.
        """
        steps: list[Step] = []
        if furthest is Phase.REMOVING:
            steps.append(self.remove())
        if furthest in (Phase.REMOVING, Phase.CLEANING):
            steps += self.disarm()
        if furthest is Phase.REJOINING and not stopped:
            steps += [self.free_node(), self.wait_for_start()]
        if furthest is Phase.REJOINING or (furthest is Phase.ADDING and stopped):
            steps.append(self.remove_unstarted())
        if furthest is not Phase.ADDING or stopped:
            steps += self.empty_directory()
        return [*steps, self.add(), self.free_node()]

    def check_edit(self) -> Step:
        """Return the step that sets `existing` and `OnDelete` again, in case somebody reverted them."""
        existing = as_printed(self.target.flag.existing)
        delete = f"{self.kubectl} delete pod {self.replica} --ignore-not-found --grace-period=3"
        commands = [
            self.patch_template(
                [replaced("/spec/updateStrategy", ON_DELETE), *suspend_hooks(self.target.flag)]
            ),
            *self._set_existing(),
            "wait_until observed",
            f'[ "$(flag_in {self.replica})" = {existing} ] || {delete}',
            *self._widen_service(),
        ]
        title = f"Make sure that updateStrategy is OnDelete, and the flag existing, also in pod {self.target.replica}."
        return Step(title, commands, needs_editable_objects=True)

    def _set_existing(self) -> list[str]:
        flag = self.target.flag
        if not self.has_flag:
            return []
        edit = self.patch_template([tested(flag.path, flag.original), replaced(flag.path, flag.existing)])
        return [*self.make_copy(), f'[ "$(flag)" = {as_printed(flag.existing)} ] ||\n  {edit}']

    def _widen_service(self) -> list[str]:
        """Return the command, if any, that widens the Service so that the survivors can resolve the new member."""
        service = self.target.service_to_widen
        names_all = f"field service {quote(service)} '{{.spec.{ALL_PODS}}}'"
        return [f'[ "$({names_all})" = true ] ||\n  {widen_by_kubectl(self.target)}'] if service else []

    def remove(self) -> Step:
        """Return the step that removes the old member by its ID. A lookup by name could find the new member."""
        member = quote(self.target.member_id)
        return Step(
            f"Remove the old member {self.target.member_id}, by exactly this id.",
            [f"until removed; do etcdctl_in {self.survivor} member remove {member} || true; sleep 1; done"],
            explanation="If the list of step 3 shows the id, the removal was not sent, or is not applied yet: this"
            " sends it again. If it does not, the member is removed, and this does nothing. Nothing can be rolled back"
            " after this step.",
        )

    def disarm(self) -> list[Step]:
        """Return the step that disarms an alarm of the removed member, because etcd refuses writes during an alarm."""
        try:
            # `alarm list` prints the ID in decimal.
            number = int(self.target.member_id, 16)
        except ValueError:
            return []
        has_alarms = f"""alarms=$(etcdctl_in {self.survivor} alarm list) && [ -n "$alarms" ] &&"""
        has_no_other_alarm = f"""! printf '%s\\n' "$alarms" | grep -qv '^memberID:{number} '"""
        # `alarm disarm` disarms every alarm, so it runs only if no other member has one.
        disarm = f"if {has_alarms} {has_no_other_alarm}; then etcdctl_in {self.survivor} alarm disarm; fi"
        return [
            Step("Disarm an alarm of the old member.", [disarm], explanation="Usually no alarm is active.")
        ]

    def wait_for_start(self) -> Step:
        """Return the step that waits for the new member to start, so that a learner that is syncing is not wiped."""
        return Step(
            "Give the new member ten minutes to start.",
            ["tries=0; until started || [ $tries -ge 600 ]; do tries=$((tries + 1)); sleep 1; done"],
            explanation=f"Normally it takes seconds. If the log of {self.target.replica} shows that it still receives a"
            " snapshot, repeat this step instead of continuing.",
        )

    def remove_unstarted(self) -> Step:
        """Return the step that removes a new member that never started, before its data directory is emptied.

        A data directory must never serve two member IDs.
        """
        return Step(
            "If the new member is listed but has not started, remove it, to start again with an empty directory.",
            [f'etcdctl_in {self.survivor} member remove "$(new_id)"', "wait_until absent"],
            explanation="Does nothing if the member has started, or is not listed.",
            only_if="unstarted",
        )

    def empty_directory(self) -> list[Step]:
        """Return the steps that cordon the node, create the utility Pod and wipe the data directory.

        They act only while no survivor lists a member with the replica's name or peer URL. If the replica gets a new
        volume, the steps leave the old volume behind instead of wiping it.
        """
        if self.target.volume_to_leave:
            return [self.delete_utility_pod(), self._leave_volume()]
        return [self._free_volume(), self._wipe(), self.delete_utility_pod()]

    def _leave_volume(self) -> Step:
        """Retain the PersistentVolume, then delete its claim and the pod, which the StatefulSet re-creates."""
        target = self.target
        volume, claim = quote(target.volume_to_leave), quote(target.claim)
        retain = as_json({"spec": {"persistentVolumeReclaimPolicy": RETAIN}})
        kept_for = quote(f"{KEPT_FOR}={target.user_cluster}/{target.claim}")
        # Chained with &&: an interactive shell continues after an error, and would then delete the data.
        chain = [
            f"kubectl annotate pv {volume} {kept_for} --overwrite",
            f"kubectl patch pv {volume} --type=merge -p {retain}",
            f"""[ "$(field pv {volume} '{{.spec.persistentVolumeReclaimPolicy}}')" = {RETAIN} ]""",
            *next_volume.pass_on(self),
            f"{self.kubectl} delete pvc {claim} --wait=false",
            f"{self.kubectl} delete pod {self.replica} --ignore-not-found --force --grace-period=0",
        ]
        is_new = f"""[ "$(field pvc {claim} '{{.metadata.uid}}')" != {quote(target.claim_uid)} ]"""
        why = f"{target.volume_to_leave} was not left: its claim may still be there"
        return Step(
            f"Keep PersistentVolume {target.volume_to_leave}, and let {target.replica} start on a new volume.",
            [f"{is_new} || {{\n  " + " &&\n  ".join(chain) + f"\n}} ||\n  stop {quote(why)}"],
            explanation=f"{UNLESS_LISTED} The old pod is deleted by force, because its member is removed.",
            only_if="absent",
        )

    def _free_volume(self) -> Step:
        target = self.target
        manifest = utility_pod(target, self.settings, self.record.first_run_id, self.record.generation)
        delete = f"{self.kubectl} delete pod --ignore-not-found"
        return Step(
            f"Cordon {target.node}, mount the old member's volume in a utility Pod, and delete {target.replica}.",
            [
                *self._cordon(),
                f"{delete} {self.utility} --grace-period=1",
                fed(f"{self.kubectl} apply", manifest.json),
                *self._delete_replica(),
                f"{self.kubectl} wait --for=condition=ContainersReady pod/{self.utility} --timeout=180s",
            ],
            explanation=f"{UNLESS_LISTED} {target.replica} is re-created at once, and stays Pending.",
            only_if="absent",
        )

    def _cordon(self) -> list[str]:
        target = self.target
        node, holder = quote(target.node), quote(f"{HOLDER_PREFIX}{target.user_cluster}=cordoned")
        return [f"kubectl cordon {node}", f"kubectl annotate node {node} {holder} --overwrite"]

    def _delete_replica(self) -> list[str]:
        return [f"{self.kubectl} delete pod --ignore-not-found {self.replica} --grace-period=3"]

    def _wipe(self) -> Step:
        """Run the activity's wipe script. The inode is read before the member list, so it cannot be a new member's."""
        target = self.target
        keeps = target.member_id in self.record.histories_to_keep
        # `wipe_command` gets placeholders, which are then replaced by shell expressions that must not be quoted.
        words = {"UID": '"$uid"', "INODE": '"$inode"', "TOKEN": '"by-hand-$(date +%s)"', wipe.WIPE: '"$wipe"'}

        def in_pod(mode: wipe.Mode, inode: str) -> str:
            run = self.record.first_run_id
            command = wipe.wipe_command(
                target,
                mode,
                uid="UID",
                run=run,
                token="TOKEN",  # noqa: S106
                inode=inode,
                keeps_history=keeps,
            )
            line = " ".join(words.get(word) or quote(word) for word in command)
            return f"{self.kubectl} exec {self.utility} -c {CONTAINER} -- {line}"

        chain = [
            f"uid=$(field pod {self.utility} '{{.metadata.uid}}')",
            f"inode=$({in_pod(wipe.Mode.TRY, '')})",
            "absent",
            f"""node=$(field pod {self.replica} '{{.spec.nodeName}}') && [ -z "$node" ]""",
            in_pod(wipe.Mode.WIPE, "INODE"),
        ]
        why = (
            f"the data directory on {target.data_volume} was not emptied: see above, or {target.replica} may be"
            " using it"
        )
        place = wipe.old_data_on_volume(target, HISTORY if keeps else "")
        kept = f" The old data is moved to {place}." if keeps or target.keeps_old_data else ""
        return Step(
            f"Empty the data directory, {data_directory(target)} in the utility Pod.",
            [f"wipe={quote(wipe.WIPE)}", " &&\n  ".join(chain) + f" ||\n  stop {quote(why)}"],
            explanation=f"{UNLESS_LISTED} The script refuses if an etcd runs on the directory.{kept}",
            only_if="absent",
        )

    def delete_old_data(self) -> list[Step]:
        """Return the step that deletes the kept old data through a second Pod. Its failure does not stop the script."""
        target = self.target
        if not target.keeps_old_data or target.volume_to_leave:
            return []
        stays = f"echo {quote(f'The old data stays in {wipe.old_data_on_volume(target)}, and is no longer needed.')}"
        if target.claim_is_exclusive:
            return [Step("No second Pod can mount the volume to delete the old data.", [stays])]
        pod = quote(trial_pod_name(self.settings))
        delete_pod = f"{self.kubectl} delete pod {pod} --ignore-not-found"
        script = command_line(["/bin/sh", "-c", wipe.DELETE_OLD_DATA, "sh", wipe.old_data_directory(target)])
        commands = [
            delete_pod,
            f"{{ {fed(f'{self.kubectl} create', trial_pod(target, self.settings))}\n}} &&",
            f"  {self.kubectl} wait --for=condition=ContainersReady pod/{pod} --timeout=180s &&",
            f"  {self.kubectl} exec {pod} -- {script} ||\n  [ $? = {wipe.NOT_FOUND} ] || {stays}",
            delete_pod,
        ]
        return [Step(f"Delete the old data, {wipe.old_data_on_volume(target)}.", commands, only_if="healthy")]

    def add(self) -> Step:
        """Return the step that runs `etcdctl member add`, which the vendor's runbook omits."""
        target = self.target
        kind = ["--learner"] if target.join_as_learner else []
        member = command_line([target.member_name, f"--peer-urls={','.join(target.peer_urls)}", *kind])
        return Step(
            f"Add {target.member_name} as a new member.",
            [f"until listed; do etcdctl_in {self.survivor} member add {member} || true; sleep 1; done"],
            explanation="For some seconds after the removal etcd answers `unhealthy cluster`; the command is repeated.",
        )

    def join(self) -> Step:
        """Return the step that waits until the new member has started and is a voter, and promotes a learner."""
        promote = 'etcdctl_in "$(leader)" member promote "$(new_id)" || true'
        wait, explanation = "wait_until voter", self.HOW_IT_JOINS.format(replica=self.target.replica)
        if self.target.join_as_learner:
            wait = f"until voter; do {promote}; sleep 1; done"
        return Step(
            f"Wait until the new member is one of {self.target.voters} started voters.",
            [wait, *self._fill_member_id_file()],
            explanation=f"{explanation} To watch it in another terminal:",
            aside=f"{self.kubectl} logs -f {self.replica}",
        )

    def _fill_member_id_file(self) -> list[str]:
        if not self.target.member_id_file:
            return []
        in_pod = f"{self.kubectl} exec {self.replica} -c {quote(self.target.container)}"
        return [f'{in_pod} -- {command_line(fill_command(self.target))} "$(new_id)"']

    def restore_flag(self) -> list[Step]:
        """Return the steps that restore the flag under `OnDelete`, and then restart the pods that have `existing`."""
        flag = self.target.flag
        if not self.has_flag:
            return []
        changes = [
            tested(flag.path, flag.existing),
            replaced("/spec/updateStrategy", ON_DELETE),
            replaced(flag.path, flag.original),
            *restore_hooks(flag),
        ]
        return [
            Step(
                f"As soon as {self.target.voters} voters are healthy, restore the flag; updateStrategy stays OnDelete.",
                [
                    "wait_until healthy",
                    f'[ "$(flag)" = {as_printed(flag.original)} ] ||\n  {self.patch_template(changes)}',
                    "wait_until observed",
                ],
            ),
            *self._restart_pods(),
        ]

    def _restart_pods(self) -> list[Step]:
        existing = as_printed(self.target.flag.existing)
        restart = (
            f'restart() (\n[ "$(flag_in "$1")" = {existing} ] || exit 0\nwait_until healthy\n'
            f'etcdctl_in "$1" move-leader "$2" || true\n{self.kubectl} delete pod "$1"\n'
            'wait_until has_old_flag "$1"\nwait_until healthy\n)'
        )
        first, *others = self.target.survivors
        # `restart POD ID` moves the leadership to the first survivor; from that survivor itself, to the second.
        next_leader = {first.pod: others[0].member_id if others else first.member_id}
        calls = [
            command_line(["restart", pod, next_leader.get(pod, first.member_id)]) for pod in pods(self.target)
        ]
        step = Step(
            "Restart each pod that still has the flag existing, one at a time; normally only the replaced pod.",
            [restart, *calls],
            explanation="Leadership is moved away first; `not the leader` is no error here.",
        )
        return [step]

    def restore_strategy(self) -> Step:
        """Return the step that restores the update strategy. It comes last, when a rollout would restart no pod."""
        why = "a pod differs from the template, and a rollout would restart it: OnDelete stays; ask for help"
        strategy = self.patch_strategy()
        return Step(
            f"Restore the update strategy: {in_words(self.target.update_strategy)}.",
            ["wait_until observed", f"pods_match_template &&\n  {strategy} ||\n  stop {quote(why)}"],
            needs_editable_objects=True,
        )


class CompletionByImage(Completion):
    """The steps after the removal if the etcd image adds the new member, when its pod starts on an empty directory."""

    NEXT_AFTER_WIPE = "Its image adds the new member."
    NODE_AFTER_STOP = "{node} is schedulable: {replica} may start, and its image may add the new member."
    EDITS_TO_KEEP = "change updateStrategy from OnDelete, "
    HOW_IT_JOINS = "The image of {replica} adds the member: do not add it by hand."

    def until_start(self, furthest: Phase, *, stopped: bool) -> list[Step]:  # noqa: ARG002
        """Return the steps from the removal to the start of the pod.

        If the image may already be adding the member, it is given time: a started member is never removed or wiped.
        """
        if furthest is Phase.REMOVING:
            steps = [self.remove(), *self.disarm()]
        elif furthest is Phase.CLEANING:
            steps = self.disarm()
        else:
            steps = [self.free_node(), self.wait_for_start(), self.remove_unstarted()]
        return [*steps, *self.empty_directory(), self.free_node()]

    def check_edit(self) -> Step:
        """Return the step that sets `OnDelete` again, in case somebody reverted it, and the flag if it is edited."""
        if self.has_flag:
            return super().check_edit()
        commands = [self.patch_template([replaced("/spec/updateStrategy", ON_DELETE)]), "wait_until observed"]
        return Step("Make sure that updateStrategy is OnDelete.", commands, needs_editable_objects=True)
