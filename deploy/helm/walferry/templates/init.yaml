{{- if .Values.init.enabled }}
{{- $name := printf "%s-init" (include "walferry.name" .) }}
# The job runs before the instances' ConfigMap exists or changes, so it has its own.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "walferry.labels" (list . "init") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  walferry.yaml: | {{- include "walferry.config" . | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "walferry.labels" (list . "init") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded # one that has failed stays, for its log
    {{- with omit (default dict .Values.jobAnnotations) "helm.sh/hook" "helm.sh/hook-delete-policy" }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* Helm counts the second try of an install as an upgrade, so init decides what is new. After a gap, an upgrade must fail: that needs `walferry repair`. */}}
  {{- $args := list }}
  {{- range .Values.init.installArgs }}
  {{- if or $.Release.IsInstall (not (hasPrefix "--accept-gap" .)) }}{{ $args = append $args . }}{{ end }}
  {{- end }}
  {{- if $args }}{{ $args = prepend $args "--if-new" }}{{ end }}
  {{- include "walferry.job" (dict "root" . "command" "init" "args" $args "configMap" $name "values" .Values.init) | nindent 2 }}
{{- end }}
