{{- include "candor.checkValues" . }}
{{- if .Values.certificate.create }}
# One certificate that names every pod and the service. cert-manager renews it, and nodes load the
# new one without a restart.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  secretName: {{ .Values.secrets.tls }}
  issuerRef: {{- toYaml .Values.certificate.issuerRef | nindent 4 }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
  dnsNames:
    - {{ include "candor.host" . }}
    {{- range $pod := untilStep 1 (add1 .Values.replicas | int) 1 }}
    - {{ include "candor.name" $ }}-{{ $pod }}.{{ include "candor.domain" $ }}
    {{- end }}
    {{- range .Values.certificate.extraDnsNames }}
    - {{ quote . }}
    {{- end }}
  {{- with .Values.certificate.extraIpAddresses }}
  ipAddresses: {{ toJson . }}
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
  # The index checks its certificate as a node does.
  usages: [digital signature, server auth{{ if eq $component "anchor" }}, client auth{{ end }}]
  dnsNames: {{ prepend $own.extraDnsNames (include "candor.component.host" $id) | toJson }}
{{- end }}
{{- end }}
{{- end }}
