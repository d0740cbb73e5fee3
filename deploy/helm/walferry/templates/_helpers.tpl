{{/* The name of a CronJob has at most 52 characters, and ends in -reconcile. The alerts look for "walferry" in that of the Service. */}}
{{- define "walferry.name" -}}
{{- $name := ternary .Release.Name (printf "%s-walferry" .Release.Name) (contains "walferry" .Release.Name) | replace "." "-" -}}
{{- if gt (len $name) 42 }}{{ printf "walferry-%s-%s" (trunc 24 $name) (sha256sum $name | trunc 8) }}{{ else }}{{ $name }}{{ end -}}
{{- end }}

{{/* Takes the root and a component. The pods of jobs must not count as instances. */}}
{{- define "walferry.selector" -}}
app.kubernetes.io/name: walferry
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "walferry.labels" -}}
{{ include "walferry.selector" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
{{- end }}

{{/* The text of walferry.yaml. */}}
{{- define "walferry.config" -}}
{{- $config := deepCopy .Values.config -}}
{{- if ($config.admin).listen }}{{ fail "config.admin.listen: set adminPort instead" }}{{ end -}}
{{- $config = mergeOverwrite $config (dict "admin" (dict "listen" (printf ":%d" (int .Values.adminPort)))) -}}
{{- range $key, $section := $config -}}
{{- if hasPrefix "x-" $key }}{{ $_ := unset $config $key }}{{ end }}{{/* Helm has resolved their anchors. */ -}}
{{- end -}}
{{- include "walferry.refuseSecrets" (list "config" $config) -}}
{{ toYaml $config }}
{{- end }}

{{/* What the spec of each pod has beside its container. Takes the root and the name of a ConfigMap. */}}
{{- define "walferry.pod" -}}
{{- $values := (first .).Values -}}
automountServiceAccountToken: false
enableServiceLinks: false # their variables would begin with WALFERRY_
terminationGracePeriodSeconds: {{ int $values.terminationGracePeriodSeconds }}
securityContext: {{- toYaml $values.podSecurityContext | nindent 2 }}
{{- range $key := list "serviceAccountName" "priorityClassName" "imagePullSecrets" "nodeSelector" "tolerations" "initContainers" }}
{{- with get $values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
volumes:
  - {name: config, configMap: {name: {{ last . }}}}
  - {name: tmp, emptyDir: {}}
  {{- range $i, $name := $values.secrets }}
  - {name: secret-{{ $i }}, secret: {secretName: {{ quote $name }}, defaultMode: 288}} # 0440
  {{- end }}
  {{- range $values.volumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* Takes root, command, args, resources and, if there is one, adminDSN. */}}
{{- define "walferry.container" -}}
{{- $values := .root.Values -}}
{{- $env := $values.env -}}
{{- with .adminDSN }}{{ $env = append $env (dict "name" "WALFERRY_ADMIN_DSN" "valueFrom" (dict "secretKeyRef" .)) }}{{ end -}}
name: walferry
image: {{ printf "%s:%s" $values.image.repository (default .root.Chart.AppVersion $values.image.tag) | quote }}
imagePullPolicy: {{ $values.image.pullPolicy }}
{{- if eq .command "idle" }}
args: [idle]
{{- else }}
args: {{ concat (list .command "--config" "/etc/walferry/walferry.yaml") .args | toJson }}
{{- end }}
{{- with $env }}
env: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
resources: {{ toJson .resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  - {name: config, mountPath: /etc/walferry, readOnly: true}
  - {name: tmp, mountPath: /tmp} # for what does not fit into memory
  {{- range $i, $name := $values.secrets }}
  - {name: secret-{{ $i }}, mountPath: /run/secrets/{{ $name }}, readOnly: true}
  {{- end }}
  {{- range $values.volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{/* The spec of a Job. Takes root, command, args, configMap, the job's values, and a component if that is not the command. A job that fails needs a person, not another attempt. */}}
{{- define "walferry.job" -}}
backoffLimit: 0
activeDeadlineSeconds: {{ int .values.activeDeadlineSeconds }}
template:
  metadata:
    labels: {{- merge (include "walferry.labels" (list .root (default .command .component)) | fromYaml) .root.Values.podLabels | toYaml | nindent 6 }}
    annotations: {{ mergeOverwrite (dict) .root.Values.podAnnotations (default dict .root.Values.jobAnnotations) | toJson }}
  spec:
    restartPolicy: Never
    {{- include "walferry.pod" (list .root .configMap) | nindent 4 }}
    containers:
      - {{ include "walferry.container" (merge (pick . "root" "command" "args") (pick .values "resources" "adminDSN")) | indent 8 | trim }}
{{- end }}
