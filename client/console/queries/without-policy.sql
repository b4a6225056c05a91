-- Decisions without a policy, newest first
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  decision, model, model_version, prediction FROM decisions WHERE policy IS NULL ORDER BY 1 DESC, seq DESC
