# Part of LiteLLM's `config.yaml`: each call becomes a record after it ended.
litellm_settings:
  callbacks: ["candor"]
callback_settings:
  candor:
    callback_type: generic_api
    endpoint: http://127.0.0.1:7480/v1/ingest/litellm
    # Without this line LiteLLM leaves the callback out.
    headers: {}
    # LiteLLM drops what it cannot send, by default at once. Seconds double with each try: these take half an hour.
    max_retries: 12
    retry_delay: 0.5
