-- Decisions that reviewers overrode, reversed, stopped or did not use
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT occurred, time, time > occurred + INTERVAL '1 day' AS late,
  decision, model, model_version, before, action, after, reviewer, actor
FROM (
  SELECT LEAST(r.occurred, r.time) AS occurred, r.time, r.decision, d.model, d.model_version, d.prediction AS before,
    r.action, r.prediction AS after, r.reviewer, r.actor, ROW_NUMBER() OVER (PARTITION BY r.seq ORDER BY d.seq DESC) AS place
  FROM reviews AS r LEFT JOIN decisions AS d ON d.decision = r.decision AND d.seq < r.seq
  WHERE r.action IN ('override', 'reverse', 'stop', 'not_use')
  UNION ALL
  -- An override that only the decision record states
  SELECT LEAST(d.occurred, d.time), d.time, d.decision, d.model, d.model_version, d.prediction, 'override',
    field(d.line, 'human_decision'), d.reviewer, d.actor, 1
  FROM decisions AS d
  LEFT JOIN (SELECT DISTINCT decision FROM reviews WHERE action = 'override') AS r ON r.decision = d.decision
  WHERE d.overridden AND r.decision IS NULL
) AS changed
WHERE place = 1 AND occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY occurred DESC, time DESC, decision
