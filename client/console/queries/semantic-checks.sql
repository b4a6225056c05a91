-- Checked semantic matches by route
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT workflow AS route, mode, COUNT(*) AS checks,
  COUNT(CASE WHEN verdict = 'differs' THEN 1 END) AS wrong,
  COUNT(CASE WHEN verdict = 'unknown' THEN 1 END) AS not_judged,
  ROUND(100.0 * COUNT(CASE WHEN verdict <> 'agrees' THEN 1 END) / COUNT(*), 2) AS failed_percent
FROM (
  SELECT workflow, field(line, 'semantic_result') AS mode, field(line, 'verdict') AS verdict
  FROM entries WHERE kind = 'semantic_check'
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
) AS checked
GROUP BY workflow, mode ORDER BY route, mode
