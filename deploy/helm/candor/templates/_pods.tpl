{{/* The parts that pods share. Each takes the root and the workload's values. */}}

{{- define "candor.pod" -}}
{{- $root := first . }}{{ $own := last . -}}
automountServiceAccountToken: false
# Variables that begin with CANDOR_ are configuration.
enableServiceLinks: false
{{- with $own.serviceAccountName }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- with $root.Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $root.Values.podSecurityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- range $key := list "nodeSelector" "tolerations" "affinity" }}
{{- with get $own $key }}
{{ $key }}: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{- define "candor.container" -}}
{{- $root := first . }}{{ $own := last . -}}
image: "{{ $root.Values.image.repository }}:{{ $root.Values.image.tag | default $root.Chart.AppVersion }}"
imagePullPolicy: {{ $root.Values.image.pullPolicy }}
resources: {{- toYaml ($own.resources | default dict) | nindent 2 }}
{{- with $root.Values.securityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $own.envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The spec of a volume claim. Takes a `storage` value. */}}
{{- define "candor.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .className }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests: {storage: {{ .size }}}
{{- end }}

{{/* What a node needs beside its data directory. Takes the root and the pod's name. */}}
{{- define "candor.node.mounts" -}}
{{- $pod := last . }}{{ with first . -}}
- {name: config, mountPath: /etc/candor, readOnly: true}
- {name: tls, mountPath: /run/candor/tls, readOnly: true}
{{- if .Values.certificate.perPod }}
# The container sees no other pod's key. A mount of one file is never updated, so renewals keep the key.
- {name: tls-keys, mountPath: /run/candor/tls-key/tls.key, subPathExpr: "{{ $pod }}.key", readOnly: true}
{{- end }}
- {name: tokens, mountPath: /run/candor/tokens, readOnly: true}
- {name: log-key, mountPath: /run/candor/log-key, readOnly: true}
{{- if .Values.secrets.clientCa }}
- {name: client-ca, mountPath: /run/candor/client-ca, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes the root. */}}
{{- define "candor.node.volumes" -}}
- name: config
  configMap: {name: {{ include "candor.name" . }}}
{{- if .Values.certificate.perPod }}
{{- range $volume, $kind := dict "tls" "crt" "tls-keys" "key" }}
- name: {{ $volume }}
  projected:
    defaultMode: 0400
    sources:
      {{- if eq $kind "crt" }}
      - secret: {name: {{ $.Values.secrets.tls }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- end }}
      {{- range $number := untilStep 1 (add1 $.Values.replicas | int) 1 }}
      {{- $pod := printf "%s-%d" (include "candor.name" $) $number }}
      - secret: {name: {{ $pod }}-tls, items: [{key: tls.{{ $kind }}, path: {{ $pod }}.{{ $kind }}}]}
      {{- end }}
{{- end }}
{{- else }}
- name: tls
  secret: {secretName: {{ .Values.secrets.tls }}, defaultMode: 0400}
{{- end }}
- name: tokens
  secret: {secretName: {{ .Values.secrets.tokens }}, defaultMode: 0400}
- name: log-key
  secret: {secretName: {{ .Values.secrets.logKey }}, defaultMode: 0400}
{{- with .Values.secrets.clientCa }}
- name: client-ca
  secret: {secretName: {{ . }}, defaultMode: 0400}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
