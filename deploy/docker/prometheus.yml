# Scrapes the nodes, the gateway, the anchor, the backup and the console of compose.yaml.
global: {scrape_interval: 15s}
rule_files: [/etc/prometheus/candor.rules.yml]
scrape_configs:
  - job_name: candor
    scheme: https
    tls_config: {ca_file: /run/candor/ca.crt}
    authorization: {credentials_file: /run/candor/prometheus.token}
    static_configs:
      - targets: ["node-1:7403", "node-2:7403", "node-3:7403"]
  - job_name: candor-gateway
    scheme: https
    tls_config: {ca_file: /run/candor/ca.crt}
    authorization: {credentials_file: /run/candor/prometheus.token}
    static_configs:
      - targets: ["gateway:7480"]
  - job_name: candor-anchor
    scheme: https
    tls_config: {ca_file: /run/candor/ca.crt}
    authorization: {credentials_file: /run/candor/prometheus.token}
    static_configs:
      - targets: ["anchor:7390"]
    # The service `backup` writes this file while it makes a second backup.
    file_sd_configs:
      - files: [/run/candor/second-backup.yml]
  - job_name: candor-console
    scheme: https
    tls_config: {ca_file: /run/candor/ca.crt}
    authorization: {credentials_file: /run/candor/prometheus.token}
    static_configs:
      - targets: ["console:7490"]
