-- Find a case
-- case: the decision ID (optional)
-- person: the person's name as recorded (optional)
-- model: the model's name (optional)
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT time, decision, kind, model, model_version, prediction, action
FROM entries
WHERE decision IS NOT NULL AND kind IS NOT NULL
  AND ($case = '' OR decision = $case) AND ($person = '' OR person = $person) AND ($model = '' OR model = $model)
  AND time >= CAST($since AS TIMESTAMPTZ) AND time <= CAST($until AS TIMESTAMPTZ)
ORDER BY seq DESC
