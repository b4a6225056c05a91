-- Random decisions for a retrieval drill
-- until: the latest date or time (optional)
SELECT decision, MIN(time) AS time, MIN(model) AS model FROM decisions WHERE time <= CAST($until AS TIMESTAMPTZ) GROUP BY decision ORDER BY random() LIMIT 5
