apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "walferry.name" . }}
  labels: {{- include "walferry.labels" (list . "bridge") | nindent 4 }}
data:
  walferry.yaml: | {{- include "walferry.config" . | nindent 4 }}
