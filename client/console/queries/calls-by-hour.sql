-- Calls and failures per hour
SELECT date_trunc('hour', time) AS hour, COUNT(*) AS calls, SUM(CASE WHEN status <> 'ok' THEN 1 ELSE 0 END) AS failed
FROM calls GROUP BY date_trunc('hour', time) ORDER BY hour DESC LIMIT 48
