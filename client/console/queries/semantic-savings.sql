-- Semantic hits by route, and their savings after the cost of checks and judging
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
WITH marked AS (
  SELECT workflow, span_id, parent_span_id, cost, cost_saved,
    field(line, 'semantic_result') AS result, field(line, 'semantic_role') AS role
  FROM calls WHERE line LIKE '%"semantic%'
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
), routes AS (
  SELECT workflow, COUNT(result) AS searches,
    COUNT(CASE WHEN result = 'served' THEN 1 END) AS semantic_hits,
    COUNT(CASE WHEN result = 'shadow' THEN 1 END) AS shadow_matches,
    COALESCE(SUM(CASE WHEN result = 'served' THEN cost_saved END), 0) AS saved,
    COUNT(CASE WHEN result = 'served' AND cost_saved IS NULL THEN 1 END) AS unpriced
  FROM marked WHERE role IS NULL GROUP BY workflow
), checking AS (
  -- A judge has its own route, so its call counts for the route of the call that caused it.
  SELECT cause.workflow, COUNT(*) AS calls, COALESCE(SUM(own.cost), 0) AS cost, COUNT(*) - COUNT(own.cost) AS unpriced
  FROM marked AS own JOIN marked AS cause ON cause.span_id = own.parent_span_id
  WHERE own.role IS NOT NULL GROUP BY cause.workflow
)
SELECT r.workflow AS route, searches, semantic_hits, ROUND(100.0 * semantic_hits / searches, 1) AS hit_percent,
  shadow_matches, ROUND(saved, 6) AS saved, COALESCE(c.calls, 0) AS checking_calls,
  ROUND(COALESCE(c.cost, 0), 6) AS checking_cost, ROUND(saved - COALESCE(c.cost, 0), 6) AS net_saved,
  r.unpriced + COALESCE(c.unpriced, 0) AS calls_without_a_price
FROM routes AS r LEFT JOIN checking AS c ON c.workflow = r.workflow
WHERE searches > 0 ORDER BY searches DESC, route
