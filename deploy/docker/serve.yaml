# `candor serve` in one container: a ledger, the gateway and the console. README.md beside this file says how to use it.
name: candor-serve

services:
  serve:
    image: candor:0.6.0
    build: {context: ../.., dockerfile: deploy/docker/Dockerfile}
    command:
      - serve
      - /data/ledger
      - --upstream=${UPSTREAM:?set it in .env to the base URL of your provider}
      - --backup=${BACKUP:-/backup}
    # Plain HTTP is allowed only on loopback, which a published port does not reach.
    network_mode: host
    environment: {CANDOR_CONFIG: /data/ledger, TMPDIR: /data}
    # The credentials of the backup's bucket.
    env_file: [{path: serve.env, required: false}]
    volumes: ["data:/data", "backup:/backup"]
    healthcheck:
      test: [CMD, candor, ops, health, --url, "http://127.0.0.1:7480/readyz"]
      interval: 5s
      start_period: 1m
    restart: unless-stopped
    # It takes up to a minute to finish its calls and bring the backup up to date.
    stop_grace_period: 90s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  data:
  backup:
