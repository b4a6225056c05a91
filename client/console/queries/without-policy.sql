-- Decisions without a policy, newest first
SELECT time, decision, model, model_version, prediction FROM decisions WHERE policy IS NULL ORDER BY seq DESC
