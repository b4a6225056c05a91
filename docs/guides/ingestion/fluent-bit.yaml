# Fluent Bit: each JSON line of a program's log becomes a record. A line that is sent twice is recorded once.
service:
  flush: 1
  # What waits here survives a restart.
  storage.path: /var/lib/fluent-bit
pipeline:
  inputs:
    - name: tail
      path: /var/log/app/decisions.jsonl
      read_from_head: true
      # Where it stopped reading.
      db: /var/lib/fluent-bit/decisions.db
      storage.type: filesystem
  outputs:
    - name: http
      match: "*"
      host: 127.0.0.1
      port: 7480
      uri: /v1/ingest/records
      format: json_lines
      # By default it tries once more, and then drops the data.
      retry_limit: no_limits
