{{- include "candor.checkValues" . }}
{{- if .Values.console.enabled }}
# One pod, because sessions are held in memory.
{{ include "candor.client.server" (dict
    "root" . "component" "console"
    "command" (list "candor" "ops" "console" "serve" "--config=/etc/candor/client.toml" "--folder=/data"
        "--secrets=/etc/candor" "--listen=0.0.0.0:7490" "--tls-certificate=/etc/candor/tls.crt"
        "--tls-key=/etc/candor/tls.key")
    "files" .Values.console.files "dataFiles" (keys .Values.console.files | sortAlpha)
    "ports" (dict "https" 7490) "service" "https"
    "ready" (dict "httpGet" (dict "path" "/readyz" "port" "https" "scheme" "HTTPS"))
    "probe" (include "candor.client.httpsProbe" . | fromYaml)) }}
{{- end }}
