{{- define "candor.anchor.toml" -}}
client = "client.toml"
state = "/data/state"
{{- if .Values.monitoring.enabled }}
listen = "0.0.0.0:7390"
metrics_token_file = "metrics.token"
tls = { certificate = "tls.crt", key = "tls.key" }
{{- else }}
listen = "127.0.0.1:7390"
{{- end }}
{{ .Values.anchor.config }}

[index]
interval = {{ toJson .Values.anchor.indexInterval }}
listen = "0.0.0.0:7392"
host = "{{ include "candor.component.host" (list . "anchor") }}"
ca_file = "ca.crt"
certificate_file = "tls.crt"
key_file = "tls.key"
{{- if include "candor.anchorBacksUp" . }}

[backup]
to = {{ .Values.backup.location | default "/backup/candor" | toJson }}
client = "/etc/candor-backup/client.toml"
scratch = "/scratch/backup"
verify_every = {{ toJson .Values.backup.verifyEvery }}
rehearse_every = {{ toJson .Values.backup.rehearseEvery }}
{{- end }}
{{ end }}

{{/* What the anchor's pod needs to make the backup. */}}
{{- define "candor.anchor.backup" -}}
{{- $name := include "candor.component.name" (list . "backup") }}{{ $backup := .Values.backup -}}
mounts:
  - {name: backup-config, mountPath: /etc/candor-backup, readOnly: true}
  - {name: scratch, mountPath: /scratch}
  {{- if not $backup.location }}
  - {name: backup, mountPath: /backup}
  {{- end }}
  {{- with $backup.extraVolumeMounts }}{{ toYaml . | nindent 2 }}{{ end }}
volumes:
  - name: backup-config
    projected:
      defaultMode: 288 # 0440
      sources:
        - configMap: {name: {{ $name }}}
        - secret: {name: {{ $backup.secret }}}
        - secret: {name: {{ .Values.secrets.tls }}, items: [{key: ca.crt, path: ca.crt}]}
  - name: scratch
    {{- $backup.scratch | default (dict "emptyDir" dict) | toYaml | nindent 4 }}
  {{- if not $backup.location }}
  - name: backup
    persistentVolumeClaim: {claimName: {{ $name }}}
  {{- end }}
  {{- with $backup.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}

{{- include "candor.checkValues" . }}
{{- if .Values.anchor.enabled }}
{{- $ports := dict "index" 7392 }}
{{- $probe := dict "exec" (dict "command" (list "candor" "ops" "health" "--url=http://127.0.0.1:7390/livez")) }}
{{- if .Values.monitoring.enabled }}
{{- $_ := set $ports "https" 7390 }}
{{- $probe = include "candor.client.httpsProbe" . | fromYaml }}
{{- end }}
{{- $own := deepCopy .Values.anchor }}{{ $more := dict }}
{{- if include "candor.anchorBacksUp" . }}
{{- $more = include "candor.anchor.backup" . | fromYaml }}
{{- range $key := list "env" "envFrom" }}
{{- $_ := set $own $key (concat (get $.Values.backup $key | default list) (get $own $key | default list) | uniq) }}
{{- end }}
{{- $_ := set $own "serviceAccountName" ($own.serviceAccountName | default .Values.backup.serviceAccountName) }}
{{- end }}
{{ include "candor.client.server" (dict
    "root" . "component" "anchor" "values" $own "mounts" $more.mounts "volumes" $more.volumes
    "command" (list "candor" "ops" "anchor" "--config=/etc/candor/anchor.toml")
    "files" (dict "anchor.toml" (include "candor.anchor.toml" .))
    "ports" $ports "service" "index" "probe" $probe) }}
{{- end }}
