# Three nodes, a gateway, the console, the anchor and a continuous backup on one machine, under TLS, with Prometheus
# and Grafana. From the top of the repository:
#   docker compose --file deploy/docker/compose.yaml up --build
# README.md beside this file says how to use it.
name: candor

x-service: &service
  image: candor:0.6.0
  build: &build {context: ../.., dockerfile: deploy/docker/Dockerfile}
  restart: unless-stopped
  stop_grace_period: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# Each container sees only its own files from `candor ops init`, in /run/candor, and keeps its state in /data.
x-node: &node
  <<: *service
  command: [ops, node, --config, /run/candor/node.toml]
  depends_on:
    secrets: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, candor, ops, health, --config, /run/candor/node.toml]
    interval: 5s
    start_period: 1m

x-client: &client
  <<: *service
  environment: &client-environment {CANDOR_CONFIG: /run/candor/client.toml, TMPDIR: /data}
  depends_on:
    found: {condition: service_completed_successfully}

x-setup: &setup
  image: candor-setup:0.6.0
  build: {<<: *build, target: setup}
  environment:
    CANDOR_CONFIG: /cluster/tenant/client.toml
    # The comma-separated custom record fields that are permanent. All others are erasable.
    PERMANENT_FIELDS: ${PERMANENT_FIELDS:-}
  volumes:
    - cluster:/cluster
    - node-1-credentials:/credentials/node-1
    - node-2-credentials:/credentials/node-2
    - node-3-credentials:/credentials/node-3
    - gateway-credentials:/credentials/gateway
    - console-credentials:/credentials/console
    - anchor-credentials:/credentials/anchor
    - backup-credentials:/credentials/backup
    - prometheus-credentials:/credentials/prometheus

services:
  node-1:
    <<: *node
    ports: ["127.0.0.1:7401:7401"]
    volumes: ["node-1:/data", "node-1-credentials:/run/candor:ro"]
  node-2:
    <<: *node
    ports: ["127.0.0.1:7411:7401"]
    volumes: ["node-2:/data", "node-2-credentials:/run/candor:ro"]
  node-3:
    <<: *node
    ports: ["127.0.0.1:7421:7401"]
    volumes: ["node-3:/data", "node-3-credentials:/run/candor:ro"]

  gateway:
    <<: *client
    command: [gateway, --config, /etc/candor/gateway.toml]
    healthcheck:
      test: [CMD, candor, ops, health, --url, "https://localhost:7480/livez", --ca, /run/candor/ca.crt]
      interval: 5s
      start_period: 1m
    ports: ["127.0.0.1:7480:7480"]
    volumes: ["gateway:/data", "gateway-credentials:/run/candor:ro", "./gateway.toml:/etc/candor/gateway.toml:ro"]
  console:
    <<: *client
    command:
      - ops
      - console
      - serve
      - --folder=/data/console
      - --listen=0.0.0.0:7490
      - --tls-certificate=/run/candor/tls.crt
      - --tls-key=/run/candor/tls.key
    healthcheck:
      test: [CMD, candor, ops, health, --url, "https://localhost:7490/readyz", --ca, /run/candor/ca.crt]
      interval: 5s
      # It serves once its replica has caught up.
      start_period: 1h
    ports: ["127.0.0.1:7490:7490"]
    volumes: ["console:/data", "console-credentials:/run/candor:ro"]
  anchor:
    <<: *client
    # It also makes the backup, so that witnesses get only what that holds.
    command:
      - ops
      - anchor
      - --config=/etc/candor/anchor.toml
      - --default-backup-to=/backup/backup
      - --default-backup-client=/run/candor-backup/client.toml
    healthcheck:
      test: [CMD, candor, ops, health, --url, "https://localhost:7390/livez", --ca, /run/candor/ca.crt]
      interval: 5s
      start_period: 1m
    ports: ["127.0.0.1:7392:7392"]
    volumes:
      - anchor:/data
      - anchor-credentials:/run/candor:ro
      - ./anchor.toml:/etc/candor/anchor.toml:ro
      - backup:/backup
      - backup-credentials:/run/candor-backup:ro
  # Shows the health of the anchor's backup. With `BACKUP_TO`, it makes a second one.
  backup:
    <<: *client
    image: candor-setup:0.6.0
    build: {<<: *build, target: setup}
    entrypoint: [backup]
    command: [run]
    healthcheck:
      test: [CMD, backup, check]
      interval: 5s
      start_period: 1h
    volumes: ["backup:/data", "backup-credentials:/run/candor:ro", "prometheus-credentials:/credentials/prometheus"]

  # Keys, tokens and certificates, before the nodes start.
  secrets:
    <<: *setup
    command: [secrets]
  # Initializes the cluster once the nodes run, and gives its clients the trust policy.
  found:
    <<: *setup
    command: [found]
    depends_on: [node-1, node-2, node-3]

  # Any command: docker compose run --rm candor cache get ...
  candor:
    <<: *setup
    entrypoint: [candor]
    command: [--help]
    profiles: [tools]

  prometheus:
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/candor.rules.yml:/etc/prometheus/candor.rules.yml:ro
      - prometheus-credentials:/run/candor:ro
      - prometheus:/prometheus
    depends_on:
      secrets: {condition: service_completed_successfully}
    restart: unless-stopped
  grafana:
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    # Anonymous read-only access on loopback; changes need a sign-in.
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true"}
    volumes:
      - ./grafana/datasource.yaml:/etc/grafana/provisioning/datasources/candor.yaml:ro
      - ./grafana/dashboards.yaml:/etc/grafana/provisioning/dashboards/candor.yaml:ro
      - ../grafana/candor.json:/var/lib/grafana/dashboards/candor.json:ro
      - grafana:/var/lib/grafana
    restart: unless-stopped

volumes:
  cluster:
  node-1:
  node-1-credentials:
  node-2:
  node-2-credentials:
  node-3:
  node-3-credentials:
  gateway:
  gateway-credentials:
  console:
  console-credentials:
  anchor:
  anchor-credentials:
  backup:
  backup-credentials:
  prometheus:
  prometheus-credentials:
  grafana:
