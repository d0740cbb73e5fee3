{{- if and .Values.disruptionBudget.enabled (gt (int .Values.replicas) 1) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "walferry.name" . }}
  labels: {{- include "walferry.labels" (list . "bridge") | nindent 4 }}
spec:
  minAvailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow # or an outage of the broker would block every drain
  selector:
    matchLabels: {{- include "walferry.selector" (list . "bridge") | nindent 6 }}
{{- end }}
