-- Latency of decisions by model in milliseconds (p50, p95 and p99)
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT model, COUNT(*) AS decisions, ROUND(percentile_cont(0.5) WITHIN GROUP (ORDER BY latency_ms), 1) AS half,
  ROUND(percentile_cont(0.95) WITHIN GROUP (ORDER BY latency_ms), 1) AS "95 of 100",
  ROUND(percentile_cont(0.99) WITHIN GROUP (ORDER BY latency_ms), 1) AS "99 of 100"
FROM decisions WHERE latency_ms IS NOT NULL AND NOT is_left_out(environment)
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
GROUP BY model ORDER BY decisions DESC, model
