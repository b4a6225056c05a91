# Fluent Bit configuration: each JSON line of a log file becomes a record. Duplicates are recorded once.
service:
  flush: 1
  # Buffer on disk, so that unsent lines survive a restart.
  storage.path: /var/lib/fluent-bit
pipeline:
  inputs:
    - name: tail
      path: /var/log/app/decisions.jsonl
      read_from_head: true
      # Remembers the read offset across restarts.
      db: /var/lib/fluent-bit/decisions.db
      storage.type: filesystem
  outputs:
    - name: http
      match: "*"
      host: 127.0.0.1
      port: 7480
      uri: /v1/ingest/records
      format: json_lines
      # By default Fluent Bit retries once and then drops the data.
      retry_limit: no_limits
