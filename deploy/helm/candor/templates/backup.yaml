{{- include "candor.checkValues" . }}
{{- $own := .Values.backup }}{{ $id := list . "backup" }}{{ $name := include "candor.component.name" $id }}
{{- if $own.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
data: {{- include "candor.client.files" $id | nindent 2 }}
{{- if not (include "candor.anchorBacksUp" .) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
spec:
  schedule: {{ $own.schedule | quote }}
  suspend: {{ .Values.maintenance }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A run that hangs would block all later ones. The next run resumes an interrupted one.
      activeDeadlineSeconds: {{ int $own.deadlineSeconds }}
      template:
        metadata:
          labels: {{- include "candor.component.selector" $id | nindent 12 }}
          {{- with $own.podAnnotations }}
          annotations: {{- toYaml . | nindent 12 }}
          {{- end }}
        spec:
          {{- include "candor.pod" (list . $own) | nindent 10 }}
          # Retries in the same pod, so that an attempt never overlaps the previous one.
          restartPolicy: OnFailure
          # A run has nothing to finish: the previous backup stays valid until the last step.
          terminationGracePeriodSeconds: 1
          containers:
            - name: backup
              {{- include "candor.container" (list . $own) | nindent 14 }}
              args:
                - backup
                - create
                - {{ $own.location | default "/backup/candor" | quote }}
                - --config=/etc/candor/client.toml
                - {{ printf "--verify-every=%s" ($own.verifyEvery | default "7d") | quote }}
                - {{ printf "--rehearse-every=%s" ($own.rehearseEvery | default "30d") | quote }}
                - --scratch=/scratch
              {{- with $own.env }}
              env: {{- toYaml . | nindent 16 }}
              {{- end }}
              volumeMounts:
                {{- include "candor.client.mounts" $own | nindent 16 }}
                - {name: scratch, mountPath: /scratch}
                {{- if not $own.location }}
                - {name: backup, mountPath: /backup}
                {{- end }}
          volumes:
            {{- include "candor.client.volumes" $id | nindent 12 }}
            - name: scratch
              {{- $own.scratch | default (dict "emptyDir" dict) | toYaml | nindent 14 }}
            {{- if not $own.location }}
            - name: backup
              persistentVolumeClaim: {claimName: {{ $name }}}
            {{- end }}
{{- end }}
{{- if not $own.location }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  labels: {{- include "candor.component.labels" $id | nindent 4 }}
  # The backup outlives the release.
  annotations: {helm.sh/resource-policy: keep}
spec: {{- include "candor.claim" $own.storage | nindent 2 }}
{{- end }}
{{- end }}
