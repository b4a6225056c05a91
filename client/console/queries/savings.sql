-- Cache savings at your own token prices
-- input: the price per million input tokens
-- output: the price per million output tokens
-- model: the model's name (optional)
SELECT model, calls, from_the_cache, ROUND(100.0 * from_the_cache / calls, 1) AS percent,
  ROUND((bought_in * CAST($input AS DOUBLE) + bought_out * CAST($output AS DOUBLE)) / 1000000, 2) AS paid,
  ROUND((saved_in * CAST($input AS DOUBLE) + saved_out * CAST($output AS DOUBLE)) / 1000000, 2) AS saved
FROM (
  SELECT model, COUNT(*) AS calls, COUNT(CASE WHEN is_hit THEN 1 END) AS from_the_cache,
    COALESCE(SUM(CASE WHEN NOT is_hit THEN tokens_input END), 0) AS bought_in,
    COALESCE(SUM(CASE WHEN NOT is_hit THEN tokens_output END), 0) AS bought_out,
    COALESCE(SUM(CASE WHEN is_hit THEN COALESCE(tokens_saved_input, tokens_input) END), 0) AS saved_in,
    COALESCE(SUM(CASE WHEN is_hit THEN COALESCE(tokens_saved, tokens_output) END), 0) AS saved_out
  FROM (SELECT *, COALESCE(served_from IN ('exact', 'semantic'), FALSE) AS is_hit FROM calls) AS marked
  WHERE $model = '' OR model IN ($model, as_stored($model))
  GROUP BY model
) AS counted
ORDER BY saved DESC, model
