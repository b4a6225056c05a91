{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "candor.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Only nodes reach the peer port. They also run `candor cluster` against each other.
    - from:
        - podSelector:
            matchLabels: {{- include "candor.selector" . | nindent 14 }}
      ports: [{port: 7401}, {port: 7402}]
    # This release's own clients.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/instance: {{ .Release.Name }}}
            matchExpressions:
              - key: app.kubernetes.io/name
                operator: In
                values: [candor-gateway, candor-console, candor-anchor, candor-backup]
      ports: [{port: 7401}]
    - ports: [{port: 7401}, {port: 7403}]
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
