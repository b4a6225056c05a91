-- Calls and failures per hour
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT date_trunc('hour', occurred) AS hour, COUNT(*) AS calls,
  SUM(CASE WHEN status <> 'ok' THEN 1 WHEN status = 'ok' THEN 0 END) AS failed,
  COUNT(*) - COUNT(status) AS without_status
FROM all_calls WHERE NOT is_left_out(environment)
  AND occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
GROUP BY 1 ORDER BY 1 DESC LIMIT 48
