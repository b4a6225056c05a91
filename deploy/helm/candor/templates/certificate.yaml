{{/* The usages and names of a certificate for nodes. Takes the root and a list of pods. */}}
{{- define "candor.certificate.names" -}}
{{- $root := first . -}}
usages: [digital signature, server auth, client auth]
dnsNames:
  - {{ include "candor.host" $root }}
  {{- range last . }}
  - {{ . }}.{{ include "candor.domain" $root }}
  {{- end }}
  {{- range $root.Values.certificate.extraDnsNames }}
  - {{ quote . }}
  {{- end }}
{{- with $root.Values.certificate.extraIpAddresses }}
ipAddresses: {{ toJson . }}
{{- end }}
{{- end }}

{{- include "candor.checkValues" . }}
{{- if .Values.certificate.create }}
# cert-manager renews the certificates, and nodes load the new ones without a restart.
{{- $pods := list }}
{{- range $pod := untilStep 1 (add1 .Values.replicas | int) 1 }}
{{- $pods = append $pods (printf "%s-%d" (include "candor.name" $) $pod) }}
{{- end }}
{{- $perPod := .Values.certificate.perPod }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  secretName: {{ .Values.secrets.tls }}
  issuerRef: {{- toYaml .Values.certificate.issuerRef | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  {{- if $perPod }}
  # Pods use only the ca.crt of this Secret.
  usages: [digital signature, server auth]
  dnsNames: [{{ include "candor.host" . }}]
  {{- else }}
  {{- include "candor.certificate.names" (list . $pods) | nindent 2 }}
  {{- end }}
{{- range $pod := ternary $pods list (not (not $perPod)) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $pod }}
  labels: {{- include "candor.labels" $ | nindent 4 }}
spec:
  secretName: {{ $pod }}-tls
  issuerRef: {{- toYaml $.Values.certificate.issuerRef | nindent 4 }}
  # A pod sees a new key only when it restarts.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  {{- include "candor.certificate.names" (list $ (list $pod)) | nindent 2 }}
{{- end }}
{{- range $component := list "gateway" "console" "anchor" }}
{{- $own := get $.Values $component }}{{ $id := list $ $component }}
{{- if and $own.enabled (not $own.tlsSecret) }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "candor.component.name" $id }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
spec:
  secretName: {{ include "candor.component.tlsSecret" $id }}
  issuerRef: {{- toYaml $.Values.certificate.issuerRef | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth]
  dnsNames: {{ prepend $own.extraDnsNames (include "candor.component.host" $id) | toJson }}
{{- end }}
{{- end }}
{{- end }}
