# Three nodes under TLS on one machine, with Prometheus and Grafana. From the top of the repository:
#   docker compose --file deploy/docker/compose.yaml up --build
# README.md beside this file says how to use it.
name: candor

x-node: &node
  image: candor:0.1.0
  build: &build {context: ../.., dockerfile: deploy/docker/Dockerfile}
  command: [node, --config, /etc/candor/node.toml]
  depends_on:
    secrets: {condition: service_completed_successfully}
  healthcheck:
    test: [CMD, candor, health, --config, /etc/candor/node.toml]
    interval: 5s
    start_period: 1m
  restart: unless-stopped
  stop_grace_period: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-setup: &setup
  image: candor-setup:0.1.0
  build: {<<: *build, target: setup}
  environment: {CANDOR_CONFIG: /cluster/client.toml}
  volumes: ["cluster:/cluster", "./client.toml:/cluster/client.toml:ro"]

services:
  node-1:
    <<: *node
    environment:
      CANDOR_NODE_ID: 1
      CANDOR_ADVERTISE_CLIENT: node-1:7401
      CANDOR_ADVERTISE_PEER: node-1:7402
      CANDOR_TLS_CERTIFICATE: /cluster/certs/node-1/node.crt
      CANDOR_TLS_KEY: /cluster/certs/node-1/node.key
      CANDOR_TLS_CA: /cluster/certs/node-1/ca.crt
      CANDOR_TLS_CLIENT_CA: /cluster/certs/client-ca.crt
    ports: ["127.0.0.1:7401:7401"]
    volumes: ["node-1:/data", "cluster:/cluster:ro", "./node.toml:/etc/candor/node.toml:ro"]
  node-2:
    <<: *node
    environment:
      CANDOR_NODE_ID: 2
      CANDOR_ADVERTISE_CLIENT: node-2:7401
      CANDOR_ADVERTISE_PEER: node-2:7402
      CANDOR_TLS_CERTIFICATE: /cluster/certs/node-2/node.crt
      CANDOR_TLS_KEY: /cluster/certs/node-2/node.key
      CANDOR_TLS_CA: /cluster/certs/node-2/ca.crt
      CANDOR_TLS_CLIENT_CA: /cluster/certs/client-ca.crt
    ports: ["127.0.0.1:7411:7401"]
    volumes: ["node-2:/data", "cluster:/cluster:ro", "./node.toml:/etc/candor/node.toml:ro"]
  node-3:
    <<: *node
    environment:
      CANDOR_NODE_ID: 3
      CANDOR_ADVERTISE_CLIENT: node-3:7401
      CANDOR_ADVERTISE_PEER: node-3:7402
      CANDOR_TLS_CERTIFICATE: /cluster/certs/node-3/node.crt
      CANDOR_TLS_KEY: /cluster/certs/node-3/node.key
      CANDOR_TLS_CA: /cluster/certs/node-3/ca.crt
      CANDOR_TLS_CLIENT_CA: /cluster/certs/client-ca.crt
    ports: ["127.0.0.1:7421:7401"]
    volumes: ["node-3:/data", "cluster:/cluster:ro", "./node.toml:/etc/candor/node.toml:ro"]

  # Keys, tokens and certificates, before the nodes start.
  secrets:
    <<: *setup
    command: [secrets]
  # Initializes the cluster once the nodes run.
  found:
    <<: *setup
    command: [found]
    depends_on: [node-1, node-2, node-3]

  # Any command: docker compose run --rm candor get ...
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
      - cluster:/cluster:ro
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
  node-2:
  node-3:
  prometheus:
  grafana:
