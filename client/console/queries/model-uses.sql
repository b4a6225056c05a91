-- Decisions and calls of a model, or of one of its versions
-- model: the model's name
-- version: the model's version (optional)
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  decision, kind, model, model_version, answered_by, environment, prediction, confidence, status, latency_ms, policy
FROM (
  SELECT *, field(line, 'observed_model') AS answered_by,
    '"' || COALESCE(field(line, 'observed_model'), '') || '"' || COALESCE(field(line, 'candor_models'), '') AS answering
  FROM entries
  WHERE kind IN ('decision', 'inference') AND NOT retracted(seq) AND NOT is_copy(seq)
    AND (model IN ($model, as_stored($model)) OR strpos(line, as_stored($model)) > 0)
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
) AS uses
WHERE (model IN ($model, as_stored($model))
    AND ($version = '' OR model_version IN ($version, as_stored($version)) OR strpos(answering, '"' || as_stored($version) || '"') > 0))
  OR ($version IN ('', $model) AND strpos(answering, '"' || as_stored($model) || '"') > 0)
  OR strpos(answering, '"' || as_stored($model) || '-' || as_stored($version) || '"') > 0
ORDER BY 1 DESC, seq DESC
