{{- define "candor.gateway.toml" -}}
listen = "0.0.0.0:7480"
client = "client.toml"
folder = "/data/journal"
tls = { certificate = "tls.crt", key = "tls.key" }
{{ required "gateway.enabled needs `gateway.config`, with `[auth]` and `[[routes]]`" .Values.gateway.config }}
{{- end }}

{{- include "candor.checkValues" . }}
{{- if .Values.gateway.enabled }}
{{ include "candor.client.server" (dict
    "root" . "component" "gateway"
    "command" (list "candor" "gateway" "--config=/etc/candor/gateway.toml")
    "files" (dict "gateway.toml" (include "candor.gateway.toml" .))
    "ports" (dict "https" 7480) "service" "https"
    "ready" (dict "httpGet" (dict "path" "/readyz" "port" "https" "scheme" "HTTPS"))
    "probe" (include "candor.client.httpsProbe" . | fromYaml)) }}
{{- if gt (int .Values.gateway.replicas) 1 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "candor.component.name" (list . "gateway") }}
  labels: {{- include "candor.component.labels" (list . "gateway") | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "candor.component.selector" (list . "gateway") | nindent 6 }}
{{- end }}
{{- end }}
