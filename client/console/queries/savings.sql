-- Cache savings at your own token prices
-- input: the price per million input tokens
-- output: the price per million output tokens
-- model: the model's name (optional)
WITH uses AS (
  SELECT model, FALSE AS is_sdk, COALESCE(served_from IN ('exact', 'semantic'), FALSE) AS is_hit, tokens_input,
    tokens_output, tokens_saved_input, tokens_saved
  FROM calls WHERE NOT is_left_out(environment)
  UNION ALL
  SELECT model, TRUE, is_hit, tokens_input, tokens_output, NULL, NULL FROM sdk_cache
), parts AS (
  SELECT model, COUNT(CASE WHEN is_hit THEN 1 END) AS hits, COUNT(CASE WHEN NOT is_hit THEN 1 END) AS misses,
    COUNT(CASE WHEN NOT is_hit THEN COALESCE(tokens_input, tokens_output) END) AS counted_misses,
    COUNT(CASE WHEN is_hit THEN COALESCE(tokens_saved_input, tokens_saved, tokens_input, tokens_output) END) AS counted_hits,
    COALESCE(SUM(CASE WHEN NOT is_hit THEN tokens_input END), 0) AS bought_in,
    COALESCE(SUM(CASE WHEN NOT is_hit THEN tokens_output END), 0) AS bought_out,
    COALESCE(SUM(CASE WHEN is_hit THEN COALESCE(tokens_saved_input, tokens_input) END), 0) AS saved_in,
    COALESCE(SUM(CASE WHEN is_hit THEN COALESCE(tokens_saved, tokens_output) END), 0) AS saved_out
  FROM uses WHERE $model = '' OR model IN ($model, as_stored($model))
  GROUP BY model, is_sdk
), counted AS (
  -- The call that an SDK's write stands for may also be recorded, so the two are not added.
  SELECT model, SUM(hits) + MAX(misses) AS calls, SUM(hits) AS from_the_cache,
    MAX(misses) = 0 OR SUM(counted_misses) > 0 AS is_paid_known, SUM(hits) = 0 OR SUM(counted_hits) > 0 AS is_saved_known,
    CAST(MAX(bought_in) AS DOUBLE) AS bought_in, CAST(MAX(bought_out) AS DOUBLE) AS bought_out,
    CAST(SUM(saved_in) AS DOUBLE) AS saved_in, CAST(SUM(saved_out) AS DOUBLE) AS saved_out
  FROM parts GROUP BY model
)
SELECT model, calls, from_the_cache, ROUND(100.0 * from_the_cache / calls, 1) AS percent,
  CASE WHEN is_paid_known THEN ROUND((bought_in * CAST($input AS DOUBLE) + bought_out * CAST($output AS DOUBLE)) / 1000000, 2) END AS paid,
  CASE WHEN is_saved_known THEN ROUND((saved_in * CAST($input AS DOUBLE) + saved_out * CAST($output AS DOUBLE)) / 1000000, 2) END AS saved
FROM counted
ORDER BY saved DESC NULLS LAST, model
