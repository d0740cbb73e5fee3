{{/* Fails if a key of the configuration holds a secret itself. Takes a path and its value. Routing is left out: its keys are users' names. */}}
{{- define "walferry.refuseSecrets" -}}
{{- $path := first . -}}
{{- $value := last . -}}
{{- if kindIs "map" $value -}}
  {{- range $key, $item := omit $value "outbox" "messages" "header_files" -}}
    {{- include "walferry.refuseSecrets" (list (printf "%s.%s" $path $key) $item) -}}
  {{- end -}}
{{- else if kindIs "slice" $value -}}
  {{- range $value }}{{ include "walferry.refuseSecrets" (list $path .) }}{{ end -}}
{{- else if not (kindIs "invalid" $value) -}}
  {{- /* The default of a reference is text like any other. A reference without one becomes a NUL. */ -}}
  {{- $text := regexReplaceAll `\$\{\w+:-([^}]+)\}` (toString $value | replace "$${" "{") "${1}" -}}
  {{- $text = regexReplaceAllLiteral `\$\{[^}]*\}` $text "\x00" -}}
  {{- $secret := "" -}}
  {{- if regexMatch `\.(password|token|secret|client_secret)$|\.headers\.(?i:.*(auth|cookie|key|password|secret|token))` $path -}}
    {{- $secret = `^[^\x00]+$` -}}
  {{- else if hasSuffix ".nats.url" $path -}}
    {{- $secret = `(^|,|:|://)[^/:@,\x00]+@` -}}
  {{- else if regexMatch `\.(dsn|url|token_url)$` $path -}}
    {{- $secret = `://[^/:?]*:[^/@\x00]+@|(?i:(^|[\s?&;])((ssl)?password|pwd|token)\s*=\s*['"]?[^\x00'"\s&;])` -}}
  {{- end -}}
  {{- if and $secret (regexMatch $secret $text) -}}
    {{- fail (printf "%s has a secret, which would be in a ConfigMap: name a Secret in secrets and use a key such as dsn_file, or use env and ${NAME}" $path) -}}
  {{- end -}}
{{- end -}}
{{- end }}
