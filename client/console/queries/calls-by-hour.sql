-- Calls and failures per hour
SELECT date_trunc('hour', LEAST(occurred, time)) AS hour, COUNT(*) AS calls,
  SUM(CASE WHEN status <> 'ok' THEN 1 ELSE 0 END) AS failed
FROM calls GROUP BY 1 ORDER BY 1 DESC LIMIT 48
