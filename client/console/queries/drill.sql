-- Random decisions for a retrieval drill
-- until: the latest date or time (optional)
SELECT decision, MIN(LEAST(occurred, time)) AS occurred, MIN(time) AS time,
  BOOL_OR(time > LEAST(occurred, time) + INTERVAL '1 day') AS late, MIN(model) AS model
FROM decisions WHERE LEAST(occurred, time) <= CAST($until AS TIMESTAMPTZ)
GROUP BY decision ORDER BY random() LIMIT 5
