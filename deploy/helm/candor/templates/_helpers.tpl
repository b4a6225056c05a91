{{/* Names, labels and numbers that several files share. */}}

{{- define "candor.name" -}}
{{- if contains "candor" .Release.Name }}{{ .Release.Name }}{{ else }}{{ .Release.Name }}-candor{{ end }}
{{- end }}

{{- define "candor.selector" -}}
app.kubernetes.io/name: candor
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "candor.labels" -}}
{{ include "candor.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The host name of every pod, ready or not, begins with its own name and ends with this. */}}
{{- define "candor.domain" -}}
{{ include "candor.name" . }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The host name of the service that clients use. */}}
{{- define "candor.host" -}}
{{ include "candor.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* `--reuse-values` hides the defaults of a newer chart, and would silently drop the security contexts. */}}
{{- define "candor.checkValues" -}}
{{- if not .Values.storage.kubectlImage }}
{{- fail "the values lack this chart's defaults: upgrade with --reset-then-reuse-values in place of --reuse-values" }}
{{- end }}
{{- end }}

{{/* Not empty if the anchor makes the backup. Otherwise a CronJob does. */}}
{{- define "candor.anchorBacksUp" -}}
{{- if and .Values.backup.enabled .Values.backup.continuous .Values.anchor.enabled }}true{{ end }}
{{- end }}

{{/* The node number of a pod. Takes the root and the pod's number. */}}
{{- define "candor.nodeNumber" -}}
{{ get (first .).Values.nodeNumbers (toString (last .)) | default (last .) | int64 }}
{{- end }}

{{/*
The templates below take the root and a component, such as "gateway". A component has a name label of its own,
because the nodes' selector is immutable and would match its pods otherwise.
*/}}
{{- define "candor.component.name" -}}
{{ include "candor.name" (first .) }}-{{ last . }}
{{- end }}

{{- define "candor.component.host" -}}
{{ include "candor.component.name" . }}.{{ (first .).Release.Namespace }}.svc
{{- end }}

{{- define "candor.component.selector" -}}
app.kubernetes.io/name: candor-{{ last . }}
app.kubernetes.io/instance: {{ (first .).Release.Name }}
{{- end }}

{{- define "candor.component.labels" -}}
{{ include "candor.labels" (first .) | replace "/name: candor\n" (printf "/name: candor-%s\n" (last .)) }}
{{- end }}

{{- define "candor.component.tlsSecret" -}}
{{ (get (first .).Values (last .)).tlsSecret | default (printf "%s-tls" (include "candor.component.name" .)) }}
{{- end }}
