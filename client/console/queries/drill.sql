-- Random decisions and model calls for a retrieval drill
-- until: the latest date or time (optional)
SELECT decision, MIN(LEAST(occurred, time)) AS occurred, MIN(time) AS time,
  BOOL_OR(time > LEAST(occurred, time) + INTERVAL '1 day') AS late, MIN(model) AS model
FROM entries
WHERE kind IN ('decision', 'inference') AND decision IS NOT NULL AND NOT retracted(seq) AND NOT is_copy(seq)
  AND LEAST(occurred, time) <= CAST($until AS TIMESTAMPTZ)
GROUP BY decision ORDER BY random() LIMIT 5
