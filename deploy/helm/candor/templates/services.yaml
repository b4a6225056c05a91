# Headless service for peers: each node has a host name from its start, not only once it is ready.
# Without that, nodes that wait for each other would never find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "candor.name" . }}-nodes
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "candor.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 7401, targetPort: grpc}
    - {name: peer, port: 7402, targetPort: peer}
    - {name: http, port: 7403, targetPort: http}
---
# For clients, auditors and Prometheus: nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "candor.name" . }}
  labels:
    {{- include "candor.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "candor.selector" . | nindent 4 }}
  ports:
    - {name: grpc, port: 7401, targetPort: grpc}
    - {name: http, port: 7403, targetPort: http}
