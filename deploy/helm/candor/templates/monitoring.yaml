{{- include "candor.checkValues" . }}
{{- if .Values.monitoring.enabled }}
# Every node, ready or not; the job is called "candor", as the alerts expect.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "candor.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: http
      scheme: https
      authorization: {credentials: {name: {{ .Values.monitoring.tokenSecret }}, key: token}}
      tlsConfig:
        serverName: {{ include "candor.host" . }}
        ca: {secret: {name: {{ .Values.secrets.tls }}, key: ca.crt}}
{{- range $component, $token := dict "anchor" .Values.monitoring.tokenSecret "console" .Values.monitoring.tokenSecret "gateway" (.Values.monitoring.gatewayTokenSecret | default .Values.monitoring.tokenSecret) }}
{{- if and (get $.Values $component).enabled $token }}
{{- $id := list $ $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "candor.component.name" $id }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
    {{- with $.Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels: {{- include "candor.component.selector" $id | nindent 6 }}
  podMetricsEndpoints:
    - port: https
      scheme: https
      authorization: {credentials: {name: {{ $token }}, key: token}}
      tlsConfig:
        serverName: {{ include "candor.component.host" $id }}
        ca: {secret: {name: {{ $.Values.secrets.tls }}, key: ca.crt}}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
    {{- with .Values.monitoring.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec: {{- .Files.Get "files/candor.rules.yml" | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "candor.name" . }}-dashboard
  labels: {{- include "candor.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  candor.json: |- {{- .Files.Get "files/candor.json" | nindent 4 }}
{{- end }}
