-- Model lifecycle events, newest first
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  model, model_version, event,
  COALESCE(approver, field(line, 'approved_by'), field(line, 'actor')) AS stated_by, actor
FROM lifecycle WHERE LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY 1 DESC, seq DESC
