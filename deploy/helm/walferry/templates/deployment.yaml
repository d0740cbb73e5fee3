{{- $name := include "walferry.name" . -}}
{{- $bridge := list . "bridge" -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "walferry.labels" $bridge | nindent 4 }}
spec:
  replicas: {{ int .Values.replicas }}
  strategy:
    {{- if eq (int .Values.replicas) 1 }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0} # the only instance stays until its successor is ready
    {{- else }}
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- end }}
  selector:
    matchLabels: {{- include "walferry.selector" $bridge | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "walferry.labels" $bridge | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "checksum/config" (include "walferry.config" . | sha256sum)) .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      {{- include "walferry.pod" (list . $name) | nindent 6 }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "walferry.selector" $bridge | nindent 20 }}
        {{- end }}
      containers:
        - {{ include "walferry.container" (dict "root" . "command" "run" "args" .Values.args "resources" .Values.resources) | indent 10 | trim }}
          ports:
            - {name: admin, containerPort: {{ int .Values.adminPort }}}
          # A broker that is down makes the leader unready, but is no reason to restart it.
          livenessProbe:
            httpGet: {path: /healthz, port: admin}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 3
