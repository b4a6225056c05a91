-- Cache savings at your own token prices
-- input: the price per million input tokens
-- output: the price per million output tokens
-- model: the model's name (optional)
WITH counted AS (
  SELECT model, COUNT(*) AS calls, COUNT(CASE WHEN is_hit THEN 1 END) AS from_the_cache,
    BOOL_AND(is_hit) OR COUNT(COALESCE(tokens_input, tokens_output)) > 0 AS is_paid_known,
    NOT BOOL_OR(is_hit) OR COUNT(COALESCE(tokens_saved_input, tokens_saved)) > 0 AS is_saved_known,
    CAST(COALESCE(SUM(tokens_input), 0) AS DOUBLE) AS bought_in, CAST(COALESCE(SUM(tokens_output), 0) AS DOUBLE) AS bought_out,
    CAST(COALESCE(SUM(tokens_saved_input), 0) AS DOUBLE) AS saved_in, CAST(COALESCE(SUM(tokens_saved), 0) AS DOUBLE) AS saved_out
  FROM all_calls WHERE NOT is_left_out(environment) AND ($model = '' OR model IN ($model, as_stored($model)))
  GROUP BY model
)
SELECT model, calls, from_the_cache, ROUND(100.0 * from_the_cache / calls, 1) AS percent,
  CASE WHEN is_paid_known THEN ROUND((bought_in * CAST($input AS DOUBLE) + bought_out * CAST($output AS DOUBLE)) / 1000000, 2) END AS paid,
  CASE WHEN is_saved_known THEN ROUND((saved_in * CAST($input AS DOUBLE) + saved_out * CAST($output AS DOUBLE)) / 1000000, 2) END AS saved
FROM counted
ORDER BY saved DESC NULLS LAST, model
