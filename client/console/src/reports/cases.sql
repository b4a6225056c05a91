-- The cases that a report covers
-- case: the decision ID (optional)
-- person: the person's name as recorded (optional)
-- since: the earliest date or time of a decision (optional)
-- until: the latest date or time of a decision (optional)
SELECT decision FROM (
  SELECT decision, kind,
    LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ) AS is_inside
  FROM ledger
  WHERE decision IS NOT NULL AND kind <> 'candor.tenant'
    AND (decision = $case OR ($case = '' AND kind NOT IN ('erasure', 'removal')))
    AND ($person = '' OR decision IN (SELECT decision FROM ledger WHERE person IS NOT NULL AND concerns(line, $person)))
) AS dated
GROUP BY decision
-- A case without a decision record is dated by its other records.
HAVING COALESCE(BOOL_OR(CASE WHEN kind = 'decision' THEN is_inside END), BOOL_OR(is_inside))
