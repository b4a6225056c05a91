-- Semantic hits by route, and their savings after the cost of checks and judging
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
WITH marked AS (
  SELECT workflow, span_id, parent_span_id, cost, cost_saved,
    field(line, 'semantic_result') AS result, field(line, 'semantic_role') IS NOT NULL AS is_checking
  FROM calls WHERE line LIKE '%"semantic%'
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
), routed AS (
  -- A judge has its own route, so its call counts for the route of the call that caused it. A join would read all
  -- lines again.
  SELECT *, CASE WHEN NOT is_checking THEN workflow WHEN parent_span_id IS NOT NULL THEN
    MAX(CASE WHEN NOT is_checking THEN workflow END)
      OVER (PARTITION BY CASE WHEN is_checking THEN parent_span_id ELSE span_id END)
  END AS route FROM marked
), routes AS (
  SELECT route, COUNT(result) FILTER (WHERE NOT is_checking) AS searches,
    COUNT(*) FILTER (WHERE NOT is_checking AND result = 'served') AS semantic_hits,
    COUNT(*) FILTER (WHERE NOT is_checking AND result = 'shadow') AS shadow_matches,
    COALESCE(SUM(cost_saved) FILTER (WHERE NOT is_checking AND result = 'served'), 0) AS saved,
    COUNT(*) FILTER (WHERE is_checking) AS checking_calls,
    COALESCE(SUM(cost) FILTER (WHERE is_checking), 0) AS checking_cost,
    COUNT(*) FILTER (WHERE CASE WHEN is_checking THEN cost IS NULL ELSE result = 'served' AND cost_saved IS NULL END) AS unpriced
  FROM routed WHERE route IS NOT NULL OR NOT is_checking GROUP BY route
)
SELECT route, searches, semantic_hits, ROUND(100.0 * semantic_hits / searches, 1) AS hit_percent,
  shadow_matches, ROUND(saved, 6) AS saved, checking_calls, ROUND(checking_cost, 6) AS checking_cost,
  ROUND(saved - checking_cost, 6) AS net_saved, unpriced AS calls_without_a_price
FROM routes WHERE searches > 0 ORDER BY searches DESC, route
