{{- /*
A Job that works on the volume of a stopped node. It is rendered with `helm template` and created by hand, as
README.md describes: as part of a release, a later upgrade could run it again.
*/}}
{{- include "candor.checkValues" . }}
{{- with .Values.recovery.action }}
{{- $action := . }}{{ $id := list $ "recovery" }}{{ $pod := int $.Values.recovery.pod }}
{{- if or $.Release.IsUpgrade (lookup "v1" "ServiceAccount" $.Release.Namespace "default") }}
{{- fail "recovery.action is for `helm template` only: see the chart's README" }}
{{- end }}
{{- if not $.Values.maintenance }}
{{- fail "recovery.action needs stopped nodes: first upgrade the release with maintenance=true" }}
{{- end }}
{{- if gt $pod (int $.Values.replicas) }}
{{- fail (printf "recovery.pod is %d, but there are only %d pods" $pod (int $.Values.replicas)) }}
{{- end }}
{{- $node := printf "%s-%d" (include "candor.name" $) $pod }}
{{- $name := include "candor.component.name" $id }}
{{- $backup := $.Values.backup }}
{{- $from := $.Values.recovery.from | default $backup.location }}
{{- $restores := eq $action "restore" }}
{{- if and $restores (not (hasKey $.Values.nodeNumbers (toString $pod))) }}
{{- fail (printf "a restored node needs a number that was never used: first upgrade the release with nodeNumbers.%d" $pod) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "candor.component.selector" $id | nindent 8 }}
      {{- if $restores }}
      annotations:
        candor/policy: {{ required "a restore needs `policy`, to verify the backup" $.Values.policy | toJson }}
      {{- end }}
    spec:
      {{- $own := pick $.Values "nodeSelector" "tolerations" "serviceAccountName" }}
      {{- if and $restores $backup.serviceAccountName }}{{ $_ := set $own "serviceAccountName" $backup.serviceAccountName }}{{ end }}
      {{- include "candor.pod" (list $ $own) | nindent 6 }}
      restartPolicy: Never
      {{- if $restores }}
      initContainers:
        - name: restore
          {{- include "candor.container" (list $ $backup) | nindent 10 }}
          args:
            - backup
            - restore
            - {{ printf "--from=%s" ($from | default "/backup/candor") | quote }}
            - --folder=/data/node-{{ include "candor.nodeNumber" (list $ $pod) }}
            - --trust=/run/candor/policy/policy
            {{- with $.Values.recovery.branch }}
            - {{ printf "--branch=%s" . | quote }}
            {{- end }}
            {{- with $.Values.recovery.generation }}
            - --generation={{ int64 . }}
            {{- end }}
            {{- range $.Values.recovery.acceptRecovery }}
            - {{ printf "--accept-recovery=%s" . | quote }}
            {{- end }}
            {{- range $.Values.recovery.reapplyFrom }}
            - {{ printf "--reapply-from=%s" . | quote }}
            {{- end }}
          {{- with $backup.env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: policy, mountPath: /run/candor/policy, readOnly: true}
            {{- if not $from }}
            - {name: backup, mountPath: /backup, readOnly: true}
            {{- end }}
            {{- with $backup.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      {{- end }}
      containers:
        - name: recover
          {{- include "candor.container" (list $ $.Values) | nindent 10 }}
          args: [ops, node, recover, --config=/etc/candor/{{ $node }}.toml{{ if ne $action "inspect" }}, --force-new-cluster{{ end }}]
          {{- with $.Values.env }}
          env: {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /data}
            {{- include "candor.node.mounts" (list $ $node) | nindent 12 }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $node }}}
        {{- include "candor.node.volumes" $ | nindent 8 }}
        {{- if $restores }}
        - name: tmp
          emptyDir: {}
        - name: policy
          downwardAPI:
            items: [{path: policy, fieldRef: {fieldPath: "metadata.annotations['candor/policy']"}}]
        {{- if not $from }}
        - name: backup
          persistentVolumeClaim: {claimName: {{ include "candor.component.name" (list $ "backup") }}}
        {{- end }}
        {{- with $backup.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- end }}
{{- end }}
