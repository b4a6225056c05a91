-- Decisions made by a model version
-- model: the model's name
-- version: the model's version
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  decision, prediction, confidence, risk, review_required
FROM decisions
WHERE model IN ($model, as_stored($model)) AND model_version IN ($version, as_stored($version))
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY 1 DESC, seq DESC
