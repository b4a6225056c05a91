-- The cases that a report on a case or a person covers; `period.sql` selects those of any other
-- case: the decision ID (optional)
-- person: the person's name as recorded (optional)
-- since: the earliest date or time of a decision (optional)
-- until: the latest date or time of a decision (optional)
-- model: the model's name (optional)
-- version: the model's version (optional)
-- category: the category of decisions (optional)
SELECT decision FROM (
  SELECT decision, kind,
    LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ) AS is_inside,
    kind IN ('agent', 'api_call', 'decision', 'inference', 'tool') AND ($model = '' OR model = $model)
      AND ($version = '' OR model_version = $version) AND ($category = '' OR category = $category) AS is_event,
    $model <> '' OR $category <> '' AS goes_by_events
  FROM ledger
  WHERE decision IS NOT NULL AND kind NOT IN ('candor.role', 'candor.setting', 'candor.tenant') AND kind NOT LIKE 'candor.expiry.%'
    AND (decision = $case OR ($case = '' AND kind NOT IN ('erasure', 'finding_step', 'import_retraction', 'removal')))
    AND ($person = '' OR decision IN (SELECT decision FROM ledger WHERE person IS NOT NULL AND concerns(line, $person)))
) AS dated
GROUP BY decision
-- For a case or a person, a case without a decision record is dated by its other records.
HAVING CASE WHEN BOOL_OR(goes_by_events) THEN BOOL_OR(is_inside AND is_event)
  ELSE COALESCE(BOOL_OR(CASE WHEN kind = 'decision' THEN is_inside END), BOOL_OR(is_inside)) END
