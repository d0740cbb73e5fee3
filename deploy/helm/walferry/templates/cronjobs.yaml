{{- $name := include "walferry.name" . }}
{{- range $command, $args := dict "prune" (list "--keep" .Values.prune.keep) "reconcile" list }}
{{- $values := get $.Values $command }}
{{- if $values.enabled }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-{{ $command }}
  labels: {{- include "walferry.labels" (list $ $command) | nindent 4 }}
spec:
  schedule: {{ quote $values.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      annotations: {{ toJson (default dict $.Values.jobAnnotations) }}
    spec:
      {{- include "walferry.job" (dict "root" $ "command" $command "args" (concat $args $values.args) "configMap" $name "values" $values) | nindent 6 }}
{{- end }}
{{- end }}
