-- Recent decisions and calls with low confidence, high latency or errors
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  kind, decision, model, confidence, latency_ms, status, error_type
FROM entries
WHERE kind IN ('decision', 'inference') AND (confidence < 0.6 OR latency_ms > 10000 OR status <> 'ok')
  AND NOT retracted(seq)
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY 1 DESC, seq DESC
