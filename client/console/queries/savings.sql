-- Cache savings at your own token prices
-- input: the price per million input tokens
-- output: the price per million output tokens
-- model: the model's name (optional)
SELECT model, calls, from_the_cache, ROUND(100.0 * from_the_cache / calls, 1) AS percent,
  ROUND((bought_in * CAST($input AS DOUBLE) + bought_out * CAST($output AS DOUBLE)) / 1000000, 2) AS paid,
  ROUND((saved_in * CAST($input AS DOUBLE) + saved_out * CAST($output AS DOUBLE)) / 1000000, 2) AS saved
FROM (
  SELECT model, COUNT(*) AS calls, COUNT(served_from) AS from_the_cache,
    COALESCE(SUM(tokens_input), 0) AS bought_in, COALESCE(SUM(tokens_output), 0) AS bought_out,
    COALESCE(SUM(tokens_saved_input), 0) AS saved_in, COALESCE(SUM(tokens_saved), 0) AS saved_out
  FROM calls WHERE $model = '' OR model = $model
  GROUP BY model
) AS counted
ORDER BY saved DESC
