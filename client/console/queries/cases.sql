-- Find a case
-- case: the decision ID (optional)
-- person: the person's name as recorded (optional)
-- model: the model's name (optional)
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(occurred, time) AS occurred, decision, kind, model, model_version, prediction, action, retracted(seq) AS retracted,
  time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late
FROM entries
WHERE decision IS NOT NULL AND kind NOT IN ('candor.role', 'candor.setting', 'candor.tenant') AND kind NOT LIKE 'candor.expiry.%'
  AND ($case = '' OR decision IN ($case, as_stored($case))) AND ($person = '' OR concerns(line, $person)) AND ($model = '' OR model IN ($model, as_stored($model)))
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY 1 DESC, seq DESC
