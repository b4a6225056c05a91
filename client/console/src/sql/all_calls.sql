-- The one definition of a call, a hit, and the tokens that were bought or saved.
WITH uses AS (
  SELECT seq, LEAST(occurred, time) AS occurred, model, model_version, environment, status,
    COALESCE(served_from IN ('exact', 'semantic'), FALSE) AS is_hit, cost, cost_saved,
    tokens_input, tokens_output, tokens_saved_input, tokens_saved
  FROM calls
  UNION ALL
  SELECT seq, time AS occurred, model, model_version, NULL AS environment, 'ok' AS status,
    is_hit, NULL AS cost, NULL AS cost_saved,
    tokens_input, tokens_output, NULL AS tokens_saved_input, NULL AS tokens_saved
  FROM sdk_cache
)
SELECT seq, occurred, model, model_version, environment, status, is_hit, cost, cost_saved,
  CASE WHEN NOT is_hit THEN tokens_input END AS tokens_input,
  CASE WHEN NOT is_hit THEN tokens_output END AS tokens_output,
  CASE WHEN is_hit THEN COALESCE(tokens_saved_input, tokens_input) END AS tokens_saved_input,
  CASE WHEN is_hit THEN COALESCE(tokens_saved, tokens_output) END AS tokens_saved
FROM uses
