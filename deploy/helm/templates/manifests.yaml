{{- /* The manifests of ../kubernetes with the values applied, so that no manifest is duplicated. */}}
{{- $settings := dict }}
{{- range .Files.Lines "kubernetes/settings.env" }}
  {{- if and . (not (hasPrefix "#" .)) }}
    {{- $pair := splitn "=" 2 . }}
    {{- $_ := set $settings $pair._0 $pair._1 }}
  {{- end }}
{{- end }}
{{- $_ := set $settings "REPLACE_ETCD_NAMESPACES" (join "," .Values.userClusters) }}
{{- $_ := set $settings "REPLACE_ETCD_ADMIN_CLUSTER" .Values.adminCluster }}
{{- if .Values.snapshotClaim }}
  {{- $_ := set $settings "REPLACE_ETCD_SNAPSHOT_DIR" "/snapshots" }}
{{- end }}
{{- $settings = mergeOverwrite $settings .Values.settings }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: replace-etcd-settings
  namespace: {{ .Release.Namespace }}
data: {{- toYaml $settings | nindent 2 }}

{{- range $file := append (list "rbac.yaml" "worker.yaml") (ternary "api/api.yaml" "" .Values.api) | compact }}
{{- range $text := splitList "\n---\n" ($.Files.Get (printf "kubernetes/%s" $file)) }}
  {{- $text = replace "namespace: replace-etcd" (printf "namespace: %s" $.Release.Namespace) $text }}
  {{- $object := fromYaml $text }}
  {{- $isForDrain := hasKey ($object.metadata.labels | default dict) "replace-etcd/drain" }}
  {{- if eq $object.kind "Namespace" }}{{/* helm creates it */}}
  {{- else if and $isForDrain (not $.Values.drainNodes) }}
  {{- else if hasPrefix "user-cluster-1" ($object.metadata.namespace | default "") }}
    {{- range $name := $.Values.userClusters }}
---
{{ replace "user-cluster-1" $name $text }}
    {{- end }}
  {{- else if eq $object.kind "Deployment" }}
    {{- /* Restart the Pods when a setting changes. */}}
    {{- $_ := set $object.spec.template.metadata "annotations" (dict "replace-etcd/settings" (toJson $settings | sha256sum)) }}
    {{- $pod := mergeOverwrite $object.spec.template.spec $.Values.pod }}
    {{- range $pod.containers }}
      {{- $_ := set . "image" $.Values.image }}
    {{- end }}
    {{- range $pod.volumes }}
      {{- if and (eq .name "snapshots") $.Values.snapshotClaim }}
        {{- $_ := unset . "emptyDir" }}
        {{- $_ := set . "persistentVolumeClaim" (dict "claimName" $.Values.snapshotClaim) }}
      {{- end }}
    {{- end }}
---
{{ toYaml $object }}
  {{- else }}
---
{{ $text }}
  {{- end }}
{{- end }}
{{- end }}
