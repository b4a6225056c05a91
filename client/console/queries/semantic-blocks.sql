-- Blocks of semantic checks, with the 95% upper bound of their false hits
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT time, workflow AS route, CAST(field(line, 'checks') AS BIGINT) AS checks,
  CAST(field(line, 'failed_checks') AS BIGINT) AS failed,
  ROUND(100 * CAST(field(line, 'false_hit_bound') AS DOUBLE), 2) AS bound_percent,
  ROUND(100 * CAST(field(line, 'false_hit_budget') AS DOUBLE), 2) AS budget_percent,
  field(line, 'semantic_mode') AS mode_afterwards
FROM entries WHERE kind = 'semantic_block'
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY seq DESC
