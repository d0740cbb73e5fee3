{{- $name := include "walferry.name" . }}
{{- /* After `helm upgrade --reuse-values` from an earlier chart, the value command is missing. */}}
{{- $values := pick (default .Values.reconcile .Values.command) "activeDeadlineSeconds" "resources" }}
{{- with .Values.init.adminDSN }}{{ $_ := set $values "adminDSN" (merge (dict "optional" true) .) }}{{ end }}
# Never scheduled. `kubectl create job --from` makes a pod in which `kubectl exec` works while no instance runs.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-command
  labels: {{- include "walferry.labels" (list . "command") | nindent 4 }}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    metadata:
      annotations: {{ toJson (default dict .Values.jobAnnotations) }}
    spec:
      ttlSecondsAfterFinished: 0 # it has no log, and its name is free again
      {{- include "walferry.job" (dict "root" . "component" "command" "command" "idle" "configMap" $name "values" $values) | nindent 6 }}
