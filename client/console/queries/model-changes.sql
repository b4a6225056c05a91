-- Model lifecycle events, newest first
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  model, model_version, event,
  COALESCE(approver, field(line, 'approved_by'), field(line, 'actor')) AS stated_by, actor
FROM lifecycle ORDER BY 1 DESC, seq DESC
