-- Model lifecycle events and changes of cached versions, newest first
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late,
  model, model_version, event, stated_by, actor, successor
FROM (
  SELECT seq, occurred, time, model, model_version, event,
    COALESCE(approver, field(line, 'approved_by'), field(line, 'actor')) AS stated_by, actor, CAST(NULL AS VARCHAR) AS successor
  FROM lifecycle
  UNION ALL
  SELECT seq, time AS occurred, time, model, model_version,
    CASE WHEN is_own THEN 'reinstated' WHEN is_of_gateway THEN 'replaced_by_provider' ELSE 'results_ended' END AS event,
    NULL AS stated_by, actor, CASE WHEN NOT is_own AND next_version <> 'none' THEN next_model || '/' || next_version END AS successor
  FROM (
    SELECT *, next_model = model AND next_version = model_version AS is_own FROM (
      SELECT seq, time, model, model_version, actor,
        strpos(line, '"reason":"the provider answers with another version"') > 0 AS is_of_gateway,
        split_part(split_part(line, '"to":{', 2), '"', 4) AS next_model,
        split_part(split_part(line, '"to":{', 2), '"', 8) AS next_version
      FROM ledger WHERE op = 'model.supersede'
    ) AS parsed
  ) AS retirements
) AS changes
WHERE LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY 1 DESC, seq DESC
