{{/* The clients of the cluster: gateway, console, anchor and backup. */}}

{{/* The files `client.toml` and `policy`, for a ConfigMap. Takes the root and the component. */}}
{{- define "candor.client.files" -}}
{{- $root := first . }}{{ $component := last . }}
{{- $policy := required (printf "%s.enabled needs the trust policy: initialize the cluster, then pass --set-file policy=policy" $component) $root.Values.policy }}
{{- $hasTenant := has $component (list "gateway" "console") -}}
policy: {{ toJson $policy }}
client.toml: |
  version = 2
  endpoints = [
    {{- range $pod := untilStep 1 (add1 $root.Values.replicas | int) 1 }}
    "https://{{ include "candor.name" $root }}-{{ $pod }}.{{ include "candor.domain" $root }}:7401",
    {{- end }}
  ]
  token_file = "token"
  policy_file = "policy"
  ca_file = "ca.crt"
  {{- if ne $component "backup" }}
  # Each policy has its own, because a recovered ledger does not follow from the checkpoint of the old policy.
  checkpoint_file = "/data/checkpoint-{{ sha256sum $policy | trunc 12 }}.note"
  {{- end }}
  {{- if $hasTenant }}
  tenant = {{ required (printf "%s.enabled needs `tenant`" $component) $root.Values.tenant | toJson }}
  {{- with $root.Values.permanentFields }}
  permanent_fields = {{ toJson . }}
  {{- end }}
  {{- if hasKey $root.Values "keepPersonIds" }}
  keep_person_ids = {{ $root.Values.keepPersonIds }}
  {{- end }}
  {{- if hasKey $root.Values "keepAnswers" }}
  keep_answers = {{ $root.Values.keepAnswers }}
  {{- end }}
  {{- if $root.Values.secrets.tenantKey }}
  tenant_key_file = "tenant.key"
  {{- end }}
  {{- if $root.Values.anchor.enabled }}
  index = "https://{{ include "candor.component.host" (list $root "anchor") }}:7392"
  {{- end }}
  {{- else }}
  tenant = "{{ eq $component "anchor" | ternary "_anchor" "ops" }}"
  {{- end }}
{{- end }}

{{/*
A client's volumes. All its files are in one directory, so that its configuration can name them without a path.
Takes the root and the component.
*/}}
{{- define "candor.client.volumes" -}}
{{- $root := first . }}{{ $component := last . }}{{ $own := get $root.Values $component -}}
- name: tmp
  emptyDir: {}
- name: config
  projected:
    defaultMode: 0440
    sources:
      - configMap: {name: {{ include "candor.component.name" . }}}
      - secret: {name: {{ $own.secret }}}
      # Only the CA's certificate: the key in this Secret would make the pod a member.
      - secret: {name: {{ $root.Values.secrets.tls }}, items: [{key: ca.crt, path: ca.crt}]}
      {{- if ne $component "backup" }}
      - secret:
          name: {{ include "candor.component.tlsSecret" . }}
          items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]
      {{- end }}
      {{- if and $root.Values.secrets.tenantKey (has $component (list "gateway" "console")) }}
      - secret: {name: {{ $root.Values.secrets.tenantKey }}, items: [{key: tenant.key, path: tenant.key}]}
      {{- end }}
      {{- if and $root.Values.monitoring.enabled (eq $component "anchor") }}
      - secret: {name: {{ $root.Values.monitoring.tokenSecret }}, items: [{key: token, path: metrics.token}]}
      {{- end }}
{{- with $own.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* Takes the component's values. */}}
{{- define "candor.client.mounts" -}}
- {name: tmp, mountPath: /tmp}
- {name: config, mountPath: /etc/candor, readOnly: true}
{{- with .extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/*
A client that serves: its ConfigMap, StatefulSet and Services. Takes a dictionary:
  root, component
  command    the program and its arguments
  files      more files for /etc/candor
  dataFiles  the names of those that also appear in /data
  ports      by name; `service` names the one that the Service publishes
  probe      how to check that it is alive
  ready      how to check that it can serve, if that is another check
  values     its values, if they are not just the component's
  volumes    more volumes, with their `mounts`
*/}}
{{- define "candor.client.server" -}}
{{- $root := .root }}{{ $id := list .root .component }}{{ $own := .values | default (get .root.Values .component) }}
{{- $name := include "candor.component.name" $id }}
{{- $files := merge (include "candor.client.files" $id | fromYaml) .files -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
data: {{- toYaml $files | nindent 2 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
  {{- with $own.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $own.service.type }}
  selector: {{- include "candor.component.selector" $id | nindent 4 }}
  ports:
    - {name: {{ .service }}, port: {{ get .ports .service }}, targetPort: {{ .service }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
spec:
  replicas: {{ hasKey $own "replicas" | ternary $own.replicas 1 }}
  ordinals: {start: 1}
  serviceName: {{ $name }}
  # Otherwise a pod that a wrong setting keeps from starting would block the update that corrects it.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "candor.component.selector" $id | nindent 6 }}
  template:
    metadata:
      labels: {{- include "candor.component.selector" $id | nindent 8 }}
      annotations:
        checksum/config: {{ toJson $files | sha256sum }}
        {{- with $own.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "candor.pod" (list $root $own) | nindent 6 }}
      # Requests in flight get 30 seconds, and a gateway's records 5 more.
      terminationGracePeriodSeconds: 60
      containers:
        - name: {{ .component }}
          {{- include "candor.container" (list $root $own) | nindent 10 }}
          command: {{ concat .command ($own.extraArgs | default list) | toJson }}
          {{- with $own.env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            {{- range $portName, $port := .ports }}
            - {name: {{ $portName }}, containerPort: {{ $port }}}
            {{- end }}
          {{- if semverCompare ">=1.30.0-0" $root.Capabilities.KubeVersion.Version }}
          # Keeps accepting connections until the Service has stopped sending them.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          {{- end }}
          # The console serves once its replica has caught up: up to three hours.
          startupProbe: {{ merge (dict "periodSeconds" 5 "timeoutSeconds" 5 "failureThreshold" 2160) .probe | toJson }}
          livenessProbe: {{ merge (dict "periodSeconds" 10 "timeoutSeconds" 5 "failureThreshold" 6) .probe | toJson }}
          readinessProbe: {{ merge (dict "periodSeconds" 5 "timeoutSeconds" 5 "failureThreshold" 2) (.ready | default .probe) | toJson }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- range .dataFiles }}
            - {name: config, mountPath: /data/{{ . }}, subPath: {{ . }}, readOnly: true}
            {{- end }}
            {{- include "candor.client.mounts" $own | nindent 12 }}
            {{- with .mounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes: {{- include "candor.client.volumes" $id | nindent 8 }}
        {{- with .volumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "candor.claim" $own.storage | nindent 8 }}
{{- end }}

{{- define "candor.client.httpsProbe" -}}
httpGet: {path: /livez, port: https, scheme: HTTPS}
{{- end }}
