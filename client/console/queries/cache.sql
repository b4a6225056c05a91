-- Calls, cache hits, tokens, cost and savings by model
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT model, COUNT(*) AS calls, COUNT(CASE WHEN is_hit THEN 1 END) AS from_the_cache,
  SUM(tokens_input) AS tokens_in, SUM(tokens_output) AS tokens_out, ROUND(SUM(cost), 6) AS cost,
  ROUND(SUM(cost_saved), 6) AS saved
FROM all_calls WHERE NOT is_left_out(environment)
  AND occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
GROUP BY model ORDER BY calls DESC, model
