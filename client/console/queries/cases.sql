-- Find a case
-- case: its id; may be left out
-- person: the name of the person concerned, as it was recorded; may be left out
-- model: the name of the model; may be left out
-- since: from this day or time on; may be left out
-- until: up to this day or time; may be left out
SELECT time, decision, kind, model, model_version, prediction, action
FROM entries
WHERE decision IS NOT NULL AND kind IS NOT NULL
  AND ($case = '' OR decision = $case) AND ($person = '' OR person = $person) AND ($model = '' OR model = $model)
  AND time >= CAST($since AS TIMESTAMPTZ) AND time <= CAST($until AS TIMESTAMPTZ)
ORDER BY seq DESC
