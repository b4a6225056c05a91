-- A few decisions from before a day, for a drill
-- until: the day
SELECT decision, MIN(time) AS time, MIN(model) AS model FROM decisions WHERE time <= CAST($until AS TIMESTAMPTZ) GROUP BY decision ORDER BY random() LIMIT 5
