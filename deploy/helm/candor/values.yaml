# Settings of the chart. `candor ops init` writes the Secrets and the values that name them: README.md beside this
# file shows how.

# How many nodes. An odd number: three survive the loss of one, five that of two.
replicas: 3

# Pods that must start as a new node, because their volume was lost or their old node was removed:
# pod number to node number. Node numbers are never reused, so start at 101.
#   nodeNumbers: {"2": 101}
nodeNumbers: {}

# Stops all nodes and suspends backups, for a recovery. The volumes stay.
maintenance: false

image:
  # Built from deploy/docker/Dockerfile. The tag is the chart's `appVersion` when left out.
  repository: candor
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Names of the Secrets, with the files that they hold.
secrets:
  # log.key: the ledger's signing keys, from `candor ops keys generate`.
  logKey: candor-log-key
  # tokens: the hashed tokens, from `candor ops keys token`.
  tokens: candor-tokens
  # ca.crt, and without `certificate.perPod` the tls.crt and tls.key that all nodes share.
  tls: candor-tls
  # ca.crt: a separate CA for client certificates, from `candor ops certs client-ca`. Default: the nodes' CA.
  clientCa: ""
  # tenant.key, for the gateway and the console. With "", the nodes can read prompts and responses.
  tenantKey: candor-tenant-key

certificate:
  # Give each node its own tls.crt and tls.key, from the Secret POD-tls, such as candor-1-tls.
  # `candor ops init` sets this.
  perPod: false
  # Let cert-manager create those Secrets, `secrets.tls`, and those of the gateway, the console and the anchor.
  create: false
  issuerRef: {kind: Issuer, name: candor-ca}
  # Names and addresses by which clients outside Kubernetes reach the nodes, such as a load balancer's.
  extraDnsNames: []
  extraIpAddresses: []

# Additional node.toml settings for all nodes: see docs/reference/node-configuration.md.
config: |
  [log]
  format = "json"

storage:
  # At its defaults a busy ledger needs up to 18 GB a day until old checkpoints are thinned out.
  # An upgrade can raise it, if the storage class allows volume expansion.
  size: 100Gi
  # The cluster's default when left out. Use local or network SSDs.
  className: ""
  # Any image whose entry point is kubectl. It runs only in an upgrade that changes a volume's size.
  kubectlImage: rancher/kubectl:v1.34.1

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
  # Secret with a `token` for the gateways. Default: `tokenSecret`.
  gatewayTokenSecret: ""
  # Labels by which your Prometheus selects its monitors and rules.
  labels: {}

# For every pod. On OpenShift, which assigns the ids, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Only a new volume: later the node's own modes stay, which keep its keys secret.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# For every container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# For the nodes' pods. `gateway`, `console`, `anchor` and `backup` each take the same nine keys, and `resources`.
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
# A bucket's credentials, such as those of the archive: envFrom: [{secretRef: {name: candor-archive}}]
env: []
envFrom: []
# An existing ServiceAccount, for a cloud's workload identity.
serviceAccountName: ""
extraVolumes: []
extraVolumeMounts: []

# The rest are clients of the cluster, which you enable once it is initialized. Each has a Secret with its `token`.
# Other files in that Secret appear beside its configuration, which can name them without a path.

# The trust policy that they verify against: --set-file policy=policy
policy: ""
# The tenant of the gateway and the console.
tenant: ""
# The custom record fields that are permanent. All others are erasable.
permanentFields: []
# The settings `keep_person_ids` and `keep_answers` of client.toml, which are on unless you set these.
# keepPersonIds: false
# keepAnswers: false

gateway:
  enabled: false
  # Each pod has its own journal. Before you lower this, check that `candor_gateway_waiting_calls` is 0.
  replicas: 2
  # Its token needs `read,write`. Add the providers' keys.
  secret: candor-gateway
  # The `[auth]` and `[[routes]]` of gateway.toml, and any other key but `listen`, `client`, `folder` and `tls`.
  config: ""
  # tls.crt and tls.key. Default: the Secret NAME-gateway-tls, which `certificate.create` makes.
  tlsSecret: ""
  # More names for that certificate.
  extraDnsNames: []
  service: {type: ClusterIP, annotations: {}}
  # The journal and its dead letters take up to 1 GiB each.
  storage: {size: 5Gi, className: ""}
  resources:
    requests: {cpu: 250m, memory: 256Mi}

console:
  enabled: false
  # Its token needs `audit,write`.
  secret: candor-console
  # Read-only files in the console's directory, by name.
  files: {}
  # Such as --oidc=/etc/candor/oidc.toml or --bucket=s3://audit/console.
  extraArgs: []
  # As for the gateway.
  tlsSecret: ""
  extraDnsNames: []
  service: {type: ClusterIP, annotations: {}}
  storage: {size: 20Gi, className: ""}
  resources:
    requests: {cpu: 250m, memory: 2Gi}

anchor:
  enabled: false
  # Its token needs the tenant `_anchor` and `anchor,audit-all`. Add `head.key` and the authorities' certificates.
  secret: candor-anchor
  # The `[heads]`, `[timestamps]` and `[daily]` of anchor.toml. Without them it only builds the index.
  config: ""
  indexInterval: 1h
  # As for the gateway, but the nodes' CA must issue the certificate.
  tlsSecret: ""
  extraDnsNames: []
  service: {type: ClusterIP, annotations: {}}
  storage: {size: 20Gi, className: ""}
  resources:
    requests: {cpu: 100m, memory: 256Mi}

backup:
  enabled: false
  # Its token needs `backup`.
  secret: candor-backup
  # Let the anchor back up continuously, with the `env`, `envFrom`, `serviceAccountName` and extra volumes that are set
  # here. `candor ops init` sets this. Without it, or while the anchor is disabled, a CronJob runs on this schedule.
  continuous: false
  schedule: "17 * * * *"
  # How often a run also verifies every file, and how often it rehearses a restore.
  verifyEvery: 7d
  rehearseEvery: 30d
  # The volume for a rehearsal, which needs the space of a node's data, such as
  # {persistentVolumeClaim: {claimName: scratch}}. Default: an emptyDir.
  scratch: {}
  # s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX, with the credentials in `envFrom`.
  # With "", a volume that outlives the release.
  location: ""
  storage: {size: 100Gi, className: ""}
  deadlineSeconds: 43200
  resources:
    requests: {cpu: 250m, memory: 512Mi}

# For `helm template` only: README.md beside this file describes the recovery.
recovery:
  # inspect, force-new-cluster or restore.
  action: ""
  # The pod whose volume is used.
  pod: 1
  # The backup to restore. Default: that of `backup`.
  from: ""
  # Its branch, from `candor backup list`. Default: the one that `policy` is for.
  branch: ""
  # Its generation, from the same list. Default: the newest, with all that was backed up since.
  generation: 0
  # The IDs of earlier restores that `policy` lacks. The Job fails without them, and prints them.
  acceptRecovery: []
  # Newer sources of erasures and revocations, such as the pod's former directory, /data/node-1.
  reapplyFrom: []
