-- Responses that a gateway did not cache, by reason
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT model, workflow AS route, reason, COUNT(*) AS calls
FROM (
  SELECT model, workflow, field(line, 'candor_uncached') AS reason FROM calls
  WHERE LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
) AS fresh
WHERE reason IS NOT NULL
GROUP BY model, workflow, reason ORDER BY calls DESC, model, route, reason
