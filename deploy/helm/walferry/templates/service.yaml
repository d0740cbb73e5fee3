apiVersion: v1
kind: Service
metadata:
  name: {{ include "walferry.name" . }}
  labels: {{- include "walferry.labels" (list . "bridge") | nindent 4 }}
spec:
  clusterIP: None # each instance has its own status and metrics
  publishNotReadyAddresses: true # they matter most while it is not ready
  selector: {{- include "walferry.selector" (list . "bridge") | nindent 4 }}
  ports:
    - {name: admin, port: {{ int .Values.adminPort }}, targetPort: admin}
