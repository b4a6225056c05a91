# A node.toml for each pod. Pods read it when they start: after a change, `kubectl rollout restart`.
{{- $numbers := dict }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "candor.name" . }}
  labels: {{- include "candor.labels" . | nindent 4 }}
data:
{{- with .Values.policy }}
  # Nodes do not read it. After a recovery, `candor cluster policy` runs in their pods and starts from it.
  policy: {{ toJson . }}
{{- end }}
{{- range $pod := untilStep 1 (add1 .Values.replicas | int) 1 }}
  {{- $name := printf "%s-%d" (include "candor.name" $) $pod }}
  {{- $number := include "candor.nodeNumber" (list $ $pod) }}
  {{- if hasKey $numbers $number }}
  {{- fail (printf "nodeNumbers: pods %s and %d would both be node %s" (get $numbers $number) $pod $number) }}
  {{- end }}
  {{- $_ := set $numbers $number (toString $pod) }}
  {{ $name }}.toml: |
    [node]
    id = {{ $number }}
    folder = "/data/node-{{ $number }}"

    [listen]
    client = "0.0.0.0:7401"
    peer = "0.0.0.0:7402"
    http = "0.0.0.0:7403"

    [advertise]
    client = "{{ $name }}.{{ include "candor.domain" $ }}:7401"
    peer = "{{ $name }}.{{ include "candor.domain" $ }}:7402"

    [tls]
    {{- if $.Values.certificate.perPod }}
    certificate = "/run/candor/tls/{{ $name }}.crt"
    key = "/run/candor/tls-key/tls.key"
    {{- else }}
    certificate = "/run/candor/tls/tls.crt"
    key = "/run/candor/tls/tls.key"
    {{- end }}
    ca = "/run/candor/tls/ca.crt"
    {{- if $.Values.secrets.clientCa }}
    client_ca = "/run/candor/client-ca/ca.crt"
    {{- end }}

    [keys]
    tokens = "/run/candor/tokens/tokens"
    log = "/run/candor/log-key/log.key"

    {{- with $.Values.config }}
    {{ trim . | nindent 4 | trim }}
    {{- end }}
{{- end }}
