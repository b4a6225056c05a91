# Settings of the chart. Secrets are created separately: README.md beside this file shows how.

# How many nodes. An odd number: three survive the loss of one, five that of two.
replicas: 3

# Pods that must start as a new node, because their volume was lost or their old node was removed:
# pod number to node number. Node numbers are never reused, so start at 101.
#   nodeNumbers: {"2": 101}
nodeNumbers: {}

image:
  # Built from deploy/docker/Dockerfile. The tag is the chart's `appVersion` when left out.
  repository: candor
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Names of the Secrets, with the files that they hold.
secrets:
  # log.key: the ledger's signing keys, from `candor keys generate`.
  logKey: candor-log-key
  # tokens: the hashed tokens, from `candor keys token`.
  tokens: candor-tokens
  # tls.crt, tls.key and ca.crt, as cert-manager writes them.
  tls: candor-tls
  # ca.crt: a separate CA for client certificates, from `candor certs client-ca`. Default: the nodes' CA.
  clientCa: ""

certificate:
  # Let cert-manager create the Secret `secrets.tls`.
  create: false
  issuerRef: {kind: Issuer, name: candor-ca}

# Additional node.toml settings for all nodes: see docs/reference/node-configuration.md.
config: |
  [log]
  format = "json"

storage:
  # At its defaults a busy ledger needs up to 18 GB a day until old checkpoints are thinned out.
  size: 100Gi
  # The cluster's default when left out. Use local or network SSDs.
  className: ""

resources:
  requests: {cpu: 500m, memory: 1Gi}

# The clients' service. It routes to ready nodes, which forward to the leader.
service:
  type: ClusterIP
  annotations: {}

# Closes the peer port to all pods but the nodes.
networkPolicy:
  enabled: true
  # Who may reach the client and HTTP ports, as the `from` of a NetworkPolicy. Empty: everybody.
  clients: []

# For the Prometheus operator: what to scrape, the alerts, and the dashboard for Grafana's sidecar.
monitoring:
  enabled: false
  # Secret with a `token` that has the right `metrics`.
  tokenSecret: candor-metrics
  # Labels by which your Prometheus selects its monitors and rules.
  labels: {}

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
