{{- /* The names of all namespaces with an etcd, separated by commas. */}}
{{- define "replace-etcd.namespaces" }}
  {{- $names := .Values.userClusters | default list }}
  {{- range .Values.namespaces }}
    {{- $name := . }}
    {{- if kindIs "map" . }}{{ $name = .name }}{{ end }}
    {{- if has $name $names }}
      {{- fail (printf "%s is named twice in namespaces and userClusters: keep one entry" $name) }}
    {{- end }}
    {{- $names = append $names $name }}
  {{- end }}
  {{- if not $names }}
    {{- fail "name the namespaces of your etcd: --set 'namespaces={NAME}', or for GKE on-prem --set 'userClusters={NAME}'" }}
  {{- end }}
  {{- join "," $names }}
{{- end }}

{{- /* One RBAC object, with the ServiceAccount in the release's namespace. The argument is (list $ OBJECT). */}}
{{- define "replace-etcd.granted" }}
  {{- $namespace := (first .).Release.Namespace }}
  {{- $object := last . }}
  {{- range $object.subjects }}{{ $_ := set . "namespace" $namespace }}{{ end }}
  {{- if eq $object.kind "ServiceAccount" }}{{ $_ := set $object.metadata "namespace" $namespace }}{{ end }}
---
{{ toYaml $object }}
{{- end }}

{{- /* The URL of the audit, of which a Secret's overrides the settings'. The argument is (list $ SECRET).
       Without a cluster, as in a dry run on the client, no Secret is found. */}}
{{- define "replace-etcd.audit" }}
  {{- $root := first . }}
  {{- $secret := (lookup "v1" "Secret" $root.Release.Namespace (last .)).data | default dict }}
  {{- if hasKey $secret "REPLACE_ETCD_AUDIT" }}
    {{- b64dec $secret.REPLACE_ETCD_AUDIT }}
  {{- else }}
    {{- dig "REPLACE_ETCD_AUDIT" "" ($root.Values.settings | default dict) }}
  {{- end }}
{{- end }}
