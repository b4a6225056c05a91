# Add this to LiteLLM's `config.yaml`. Each finished call becomes a record.
litellm_settings:
  callbacks: ["candor"]
callback_settings:
  candor:
    callback_type: generic_api
    endpoint: http://127.0.0.1:7480/v1/ingest/litellm
    # LiteLLM ignores the callback if this key is missing.
    headers: {}
    # By default LiteLLM drops a batch that it cannot send. The delay doubles with each retry,
    # so these values cover an outage of about half an hour.
    max_retries: 12
    retry_delay: 0.5
