{{- /* The permissions of ../kubernetes, without those that are switched off. */}}
{{- $label := "replace-etcd/optional" }}
{{- $ofAdminCluster := splitList "\n---\n" (.Files.Get "kubernetes/rbac.yaml") }}
{{- $required := splitList "\n---\n" (.Files.Get "kubernetes/namespace/required.yaml") }}
{{- $optional := splitList "\n---\n" (.Files.Get "kubernetes/namespace/optional.yaml") }}

{{- /* With --reuse-values, the switches that the earlier chart lacked are absent, and keep their defaults. */}}
{{- $off := ternary list (list "drain-nodes") (not (empty .Values.drainNodes)) }}
{{- range $switch, $value := .Values }}
  {{- if and (kindIs "bool" $value) (not $value) }}{{ $off = append $off (kebabcase $switch) }}{{ end }}
{{- end }}

{{- /* The values of release 0.2.0, which have only userClusters, grant no more than they did. */}}
{{- if not (or .Values.readNamespaces .Values.namespaces) }}{{ $off = append $off "read-namespaces" }}{{ end }}

{{- $isClusterWide := ne (toString .Values.clusterWide) "false" }}
{{- if not $isClusterWide }}
  {{- if .Values.userClusters }}{{ fail "GKE on-prem needs cluster-wide permissions: remove clusterWide=false" }}{{ end }}
  {{- $stop := dict "name" "replace-etcd-stop" "namespace" .Release.Namespace }}
  {{- $api := "rbac.authorization.k8s.io" }}
  {{- $rule := dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list $stop.name) "verbs" (list "get") }}
  {{- $role := dict "apiVersion" (printf "%s/v1" $api) "kind" "Role" "metadata" $stop "rules" (list $rule) }}
  {{- $subjects := list (dict "kind" "ServiceAccount" "name" "replace-etcd") }}
  {{- $reference := dict "apiGroup" $api "kind" "Role" "name" $stop.name }}
  {{- include "replace-etcd.granted" (list $ $role) }}
  {{- include "replace-etcd.granted" (list $ (dict "apiVersion" $role.apiVersion "kind" "RoleBinding" "metadata" $stop "roleRef" $reference "subjects" $subjects)) }}
{{- end }}

{{- /* What does not depend on an etcd. Helm creates the Namespace. */}}
{{- range $ofAdminCluster }}
  {{- $object := fromYaml . }}
  {{- $isOfUserCluster := hasPrefix "user-cluster-1" ($object.metadata.namespace | default "") }}
  {{- $isAllowed := or $isClusterWide (eq $object.kind "ServiceAccount") }}
  {{- if not (or (not $isAllowed) $isOfUserCluster (eq $object.kind "Namespace") (has (dig "metadata" "labels" $label "" $object) $off)) }}
    {{- include "replace-etcd.granted" (list $ $object) }}
  {{- end }}
{{- end }}

{{- /* Any product. */}}
{{- $record := dig "REPLACE_ETCD_RECORD" "kube-etcd-replacement" (.Values.settings | default dict) }}
{{- range $entry := .Values.namespaces }}
  {{- if kindIs "string" $entry }}{{ $entry = dict "name" $entry }}{{ end }}
  {{- range concat $required $optional }}
    {{- $object := fromYaml (replace "[kube-etcd-replacement" (printf "[%s" $record) .) }}
    {{- $_ := set $object.metadata "namespace" $entry.name }}
    {{- if and $object.rules (eq $object.metadata.name "replace-etcd-members") }}
      {{- with $entry.statefulSets }}{{ $_ := set (index $object.rules 0) "resourceNames" . }}{{ end }}
      {{- with $entry.podDisruptionBudgets }}{{ $_ := set (index $object.rules 1) "resourceNames" . }}{{ end }}
    {{- end }}
    {{- if not (has (dig "metadata" "labels" $label "" $object) $off) }}
      {{- include "replace-etcd.granted" (list $ $object) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* GKE on-prem, whose optional rules are in one Role with the required rules. The rules that release 0.2.0
       lacked have to be asked for. */}}
{{- if not .Values.patchPods }}{{ $off = append $off "patch-pods" }}{{ end }}
{{- if not .Values.createClaims }}{{ $off = append $off "create-claims" }}{{ end }}
{{- if not .Values.drill }}{{ $off = append $off "drill" }}{{ end }}
{{- if not .Values.readLogs }}{{ $off = append $off "read-logs" }}{{ end }}
{{- /* For these namespaces, recovery=true grants the earlier pod templates. */}}
{{- $rulesOff := list (dict "apiGroups" (list "apps") "resources" (list "controllerrevisions") "verbs" (list "get" "list")) }}
{{- range $optional }}
  {{- $object := fromYaml . }}
  {{- if has (index $object.metadata.labels $label) $off }}{{ $rulesOff = concat $rulesOff ($object.rules | default list) }}{{ end }}
{{- end }}
{{- range $name := .Values.userClusters }}
  {{- /* Without a cluster, as in `helm template`, every lookup is empty. */}}
  {{- if and $.Release.IsInstall (lookup "v1" "Namespace" "" $name) (not (lookup "v1" "Namespace" "" (printf "%s-gke-onprem-mgmt" $name))) }}
    {{- fail (printf "%s is not a user cluster of GKE on-prem, because there is no namespace %s-gke-onprem-mgmt: move it from userClusters to namespaces" $name $name) }}
  {{- end }}
  {{- range $ofAdminCluster }}
    {{- $object := fromYaml . }}
    {{- $isOfUserCluster := hasPrefix "user-cluster-1" ($object.metadata.namespace | default "") }}
    {{- if and $isOfUserCluster (not (has (dig "metadata" "labels" $label "" $object) $off)) }}
      {{- $object = fromJson (replace "user-cluster-1" $name (toJson $object)) }}
      {{- range $rule := $rulesOff }}
        {{- with $object.rules }}{{ $_ := set $object "rules" (without . $rule) }}{{ end }}
      {{- end }}
      {{- include "replace-etcd.granted" (list $ $object) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* Repairs and the recovery from a lost quorum, which have to be asked for. */}}
{{- if .Values.recovery }}
  {{- range ternary (splitList "\n---\n" (.Files.Get "kubernetes/recovery/cluster/rbac.yaml")) list $isClusterWide }}
    {{- include "replace-etcd.granted" (list $ (fromYaml .)) }}
  {{- end }}
  {{- range $name := splitList "," (include "replace-etcd.namespaces" $) }}
    {{- range splitList "\n---\n" ($.Files.Get "kubernetes/recovery/namespace/rbac.yaml") }}
      {{- $object := fromYaml (replace "[kube-etcd-replacement" (printf "[%s" $record) .) }}
      {{- $_ := set $object.metadata "namespace" $name }}
      {{- include "replace-etcd.granted" (list $ $object) }}
    {{- end }}
  {{- end }}
{{- end }}
