-- The cases that a report covers
-- case: the decision ID (optional)
-- person: the person's name as recorded (optional)
-- since: the earliest date or time of a record (optional)
-- until: the latest date or time of a record (optional)
SELECT decision FROM ledger
WHERE kind IS NOT NULL AND ($case = '' OR decision = $case)
  AND ($person = '' OR decision IN (SELECT decision FROM ledger WHERE person = $person))
  AND time >= CAST($since AS TIMESTAMPTZ) AND time <= CAST($until AS TIMESTAMPTZ)
