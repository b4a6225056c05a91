{{- include "candor.checkValues" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.maintenance | ternary 0 .Values.replicas }}
  # The first pod is node 1.
  ordinals: {start: 1}
  serviceName: {{ include "candor.name" . }}-nodes
  # Nodes become ready only together, so after a power failure none may wait for the previous one.
  # An update still goes from node to node, and waits until each is ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "candor.selector" . | nindent 6 }}
  template:
    metadata:
      # No version label: it would restart all pods with every new chart.
      labels: {{- include "candor.selector" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "candor.pod" (list . .Values) | nindent 6 }}
      # A node transfers leadership and finishes its requests first.
      terminationGracePeriodSeconds: 60
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "candor.selector" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "candor.selector" . | nindent 14 }}
      containers:
        - name: node
          {{- include "candor.container" (list . .Values) | nindent 10 }}
          args: [ops, node, --config, /etc/candor/$(POD_NAME).toml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: grpc, containerPort: 7401}
            - {name: peer, containerPort: 7402}
            - {name: http, containerPort: 7403}
          # A start reads the ledger, and may have to rebuild the state from it: up to three hours.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 5
            failureThreshold: 2160
          # Says only that the process runs. A node without majority is alive: killing it would not
          # bring the majority back.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "candor.node.mounts" (list . "$(POD_NAME)") | nindent 12 }}
      volumes: {{- include "candor.node.volumes" . | nindent 8 }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "candor.claim" .Values.storage | nindent 8 }}
---
# One node at a time may be evicted for maintenance.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "candor.selector" . | nindent 6 }}
