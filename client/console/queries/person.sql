-- All entries in a person's cases
-- person: the person's name as recorded
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(e.occurred, e.time) AS occurred, e.time, e.time > LEAST(e.occurred, e.time) + INTERVAL '1 day' AS late,
  e.kind, e.decision, e.model, e.model_version, e.prediction, e.confidence, e.action, e.status, retracted(e.seq) AS retracted
FROM (SELECT DISTINCT decision FROM entries WHERE concerns(line, $person)) AS own -- the smaller side first: the join holds it in memory
JOIN entries AS e ON e.decision = own.decision
WHERE LEAST(e.occurred, e.time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY 1 DESC, e.seq DESC
