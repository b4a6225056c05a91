{{- /*
Grows volumes. A StatefulSet's volumeClaimTemplates are immutable, so if a size differs from the one in the cluster,
a hook resizes the existing claims and deletes the StatefulSet without its pods. The upgrade then creates it again.
If Kubernetes refuses a new size, the upgrade stops before it has deleted anything.
*/}}
{{- include "candor.checkValues" . }}
{{- $sizes := dict (include "candor.name" .) .Values.storage.size }}
{{- range $component := list "gateway" "console" "anchor" }}
  {{- $own := get $.Values $component }}
  {{- if $own.enabled }}
    {{- $_ := set $sizes (include "candor.component.name" (list $ $component)) $own.storage.size }}
  {{- end }}
{{- end }}
{{- $sets := list }}{{ $claims := dict }}
{{- range $set, $size := $sizes }}
  {{- $live := and $.Release.IsUpgrade (lookup "apps/v1" "StatefulSet" $.Release.Namespace $set) }}
  {{- if and $live (ne (first $live.spec.volumeClaimTemplates).spec.resources.requests.storage $size) }}
    {{- $sets = append $sets $set }}
    {{- range (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace "").items }}
      {{- if regexMatch (printf "^data-%s-[0-9]+$" (regexQuoteMeta $set)) .metadata.name }}
        {{- $_ := set $claims .metadata.name $size }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- define "candor.resize.metadata" -}}
name: {{ include "candor.component.name" (list . "resize") }}
labels: {{- include "candor.component.labels" (list . "resize") | nindent 2 }}
annotations:
  helm.sh/hook: pre-upgrade
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- define "candor.resize.container" -}}
image: {{ .Values.storage.kubectlImage | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {requests: {cpu: 50m, memory: 64Mi}}
{{- with .Values.securityContext }}
securityContext: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- if $sets }}
{{- $name := include "candor.component.name" (list . "resize") }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "candor.resize.metadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "candor.resize.metadata" . | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ toJson $sets }}, verbs: [get, list, watch, delete]}
  {{- with keys $claims | sortAlpha }}
  - {apiGroups: [""], resources: [persistentvolumeclaims], resourceNames: {{ toJson . }}, verbs: [get, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "candor.resize.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}]
---
apiVersion: batch/v1
kind: Job
metadata: {{- include "candor.resize.metadata" . | nindent 2 }}
    helm.sh/hook-weight: "1"
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "candor.component.selector" (list . "resize") | nindent 8 }}
    spec:
      {{- $own := dict "serviceAccountName" $name "nodeSelector" .Values.nodeSelector "tolerations" .Values.tolerations }}
      {{- $pod := include "candor.pod" (list . $own) | fromYaml }}
      {{- set $pod "automountServiceAccountToken" true | toYaml | nindent 6 }}
      restartPolicy: Never
      initContainers:
        {{- range $at, $claim := keys $claims | sortAlpha }}
        - name: resize-{{ $at }}
          {{- include "candor.resize.container" $ | nindent 10 }}
          {{- $patch := dict "spec" (dict "resources" (dict "requests" (dict "storage" (get $claims $claim)))) }}
          args: [patch, persistentvolumeclaim, {{ $claim }}, --patch, {{ toJson $patch | quote }}]
        {{- end }}
      containers:
        - name: release-pods
          {{- include "candor.resize.container" . | nindent 10 }}
          args: {{ concat (list "delete" "statefulset" "--cascade=orphan") $sets | toJson }}
{{- end }}
