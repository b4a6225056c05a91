-- Decisions and calls that failed, took over 10 seconds, had a confidence below 0.6, or lie far outside their model version's usual range
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(e.occurred, e.time) AS occurred, e.time, e.time > LEAST(e.occurred, e.time) + INTERVAL '1 day' AS late,
  e.kind, e.decision, e.model, e.confidence, e.latency_ms, e.status, e.error_type,
  e.model_version, usual.median_confidence, usual.median_latency_ms
FROM ( -- the smaller side first: the join holds it in memory
  SELECT kind, COALESCE(model, '') AS model, COALESCE(model_version, '') AS model_version, COALESCE(served_from, 'fresh') AS served_from,
    COUNT(confidence) AS confidences, COUNT(latency_ms) AS latencies,
    percentile_cont(0.25) WITHIN GROUP (ORDER BY confidence) AS low_confidence,
    percentile_cont(0.5) WITHIN GROUP (ORDER BY confidence) AS median_confidence,
    percentile_cont(0.5) WITHIN GROUP (ORDER BY latency_ms) AS median_latency_ms,
    percentile_cont(0.75) WITHIN GROUP (ORDER BY latency_ms) AS high_latency_ms
  FROM entries
  WHERE kind IN ('decision', 'inference') AND NOT retracted(seq) AND NOT is_left_out(environment)
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
  GROUP BY 1, 2, 3, 4
) AS usual
JOIN entries AS e ON e.kind = usual.kind AND COALESCE(e.model, '') = usual.model
  AND COALESCE(e.model_version, '') = usual.model_version AND COALESCE(e.served_from, 'fresh') = usual.served_from
WHERE e.kind IN ('decision', 'inference') AND NOT retracted(e.seq) AND NOT is_left_out(e.environment)
  AND LEAST(e.occurred, e.time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
  AND (e.confidence < 0.6 OR e.latency_ms > 10000 OR e.status <> 'ok'
    -- Beyond the quartile by six times its distance from the median, and by enough to matter.
    OR (usual.confidences >= 20 AND e.confidence < usual.low_confidence - 6 * (usual.median_confidence - usual.low_confidence)
      AND e.confidence < usual.median_confidence - 0.1)
    OR (usual.latencies >= 20 AND e.latency_ms > usual.high_latency_ms + 6 * (usual.high_latency_ms - usual.median_latency_ms)
      AND e.latency_ms > 3 * usual.median_latency_ms))
ORDER BY 1 DESC, e.seq DESC
