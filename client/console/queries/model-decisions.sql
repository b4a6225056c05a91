-- Decisions made by a model version
-- model: the model's name
-- version: the model's version
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT time, decision, prediction, confidence, risk, review_required
FROM decisions
WHERE model = $model AND model_version = $version
  AND time >= CAST($since AS TIMESTAMPTZ) AND time <= CAST($until AS TIMESTAMPTZ)
ORDER BY seq DESC
