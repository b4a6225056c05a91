-- The cases of a report
-- case: its id; may be left out
-- person: the name of the person concerned, as it was recorded; may be left out
-- since: cases of which something was recorded from this day or time on; may be left out
-- until: and up to this day or time; may be left out
SELECT decision FROM ledger
WHERE kind IS NOT NULL AND ($case = '' OR decision = $case)
  AND ($person = '' OR decision IN (SELECT decision FROM ledger WHERE person = $person))
  AND time >= CAST($since AS TIMESTAMPTZ) AND time <= CAST($until AS TIMESTAMPTZ)
