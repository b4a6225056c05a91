{{- define "candor.anchor.toml" -}}
client = "client.toml"
state = "/data/state"
{{- if .Values.monitoring.enabled }}
listen = "0.0.0.0:7390"
metrics_token_file = "metrics.token"
tls = { certificate = "tls.crt", key = "tls.key" }
{{- else }}
listen = "127.0.0.1:7390"
{{- end }}
{{ .Values.anchor.config }}

[index]
interval = {{ toJson .Values.anchor.indexInterval }}
listen = "0.0.0.0:7392"
host = "{{ include "candor.component.host" (list . "anchor") }}"
ca_file = "ca.crt"
certificate_file = "tls.crt"
key_file = "tls.key"
{{ end }}

{{- include "candor.checkValues" . }}
{{- if .Values.anchor.enabled }}
{{- $ports := dict "index" 7392 }}
{{- $probe := dict "exec" (dict "command" (list "candor" "health" "--url=http://127.0.0.1:7390/livez")) }}
{{- if .Values.monitoring.enabled }}
{{- $_ := set $ports "https" 7390 }}
{{- $probe = include "candor.client.httpsProbe" . | fromYaml }}
{{- end }}
{{ include "candor.client.server" (dict
    "root" . "component" "anchor"
    "command" (list "candor" "anchor" "--config=/etc/candor/anchor.toml")
    "files" (dict "anchor.toml" (include "candor.anchor.toml" .))
    "ports" $ports "service" "index" "probe" $probe) }}
{{- end }}
