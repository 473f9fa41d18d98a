name: Bug report
description: replace-etcd has done or advised something wrong
body:
  - type: markdown
    attributes:
      value: |
        While a member is down, do not restart another member, and do not delete a volume.
  - type: textarea
    id: what-happened
    attributes:
      label: What happened
      description: >-
        Paste the command and its output, without any token, and say what you expected. If a run has started, add the
        output of `kubectl replace-etcd status -n NAMESPACE`. The report below has nothing of a run's history.
    validations:
      required: true
  - type: textarea
    id: report
    attributes:
      label: The report of diagnose
      description: |
        Run `kubectl replace-etcd diagnose -n NAMESPACE --report report.json`, which changes nothing in the cluster, and attach the file. If the command fails, paste its output.

        The report has the diagnosis, the state of the members and their pods, their Events, some of etcd's options, and the last 40 messages of each of etcd's logs. It leaves out etcd's keys and values, the data of Secrets, all other variables and arguments, annotations, and the output of start scripts. Passwords and tokens that it recognises are hidden.

        **Read the file before you attach it.** It names your namespaces, nodes, images and addresses. `diagnose` reads no Secret's data, so it cannot recognise a secret value that a message quotes without a name.
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions and installation
      description: >-
        Give the output of `kubectl replace-etcd --version` and `kubectl version`, and the chart or product that has
        installed etcd. Say whether you use the plugin alone or a shared worker.
    validations:
      required: true
