apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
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
      automountServiceAccountToken: false
      # Variables that begin with CANDOR_ are the node's configuration.
      enableServiceLinks: false
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # Only a new volume: later the node's own modes stay, which keep its keys secret.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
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
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [node, --config, /etc/candor/$(POD_NAME).toml]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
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
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/candor, readOnly: true}
            - {name: tls, mountPath: /run/candor/tls, readOnly: true}
            - {name: tokens, mountPath: /run/candor/tokens, readOnly: true}
            - {name: log-key, mountPath: /run/candor/log-key, readOnly: true}
            {{- if .Values.secrets.clientCa }}
            - {name: client-ca, mountPath: /run/candor/client-ca, readOnly: true}
            {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "candor.name" . }}}
        - name: tls
          secret: {secretName: {{ .Values.secrets.tls }}, defaultMode: 0400}
        - name: tokens
          secret: {secretName: {{ .Values.secrets.tokens }}, defaultMode: 0400}
        - name: log-key
          secret: {secretName: {{ .Values.secrets.logKey }}, defaultMode: 0400}
        {{- with .Values.secrets.clientCa }}
        - name: client-ca
          secret: {secretName: {{ . }}, defaultMode: 0400}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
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
