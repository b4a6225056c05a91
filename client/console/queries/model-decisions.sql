-- What a version of a model decided
-- model: the model's name
-- version: its version
-- since: from this day or time on; may be left out
-- until: up to this day or time; may be left out
SELECT time, decision, prediction, confidence, risk, review_required
FROM decisions
WHERE model = $model AND model_version = $version
  AND time >= CAST($since AS TIMESTAMPTZ) AND time <= CAST($until AS TIMESTAMPTZ)
ORDER BY seq DESC
