-- Calls and failures per hour
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT date_trunc('hour', LEAST(occurred, time)) AS hour, COUNT(*) AS calls,
  SUM(CASE WHEN status <> 'ok' THEN 1 WHEN status = 'ok' THEN 0 END) AS failed,
  COUNT(*) - COUNT(status) AS without_status
FROM calls WHERE NOT is_left_out(environment)
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
GROUP BY 1 ORDER BY 1 DESC LIMIT 48
