-- Decisions that reviewers overrode, reversed, stopped or did not use
SELECT time, decision, model, model_version, before, action, after, reviewer
FROM (
  SELECT r.time, r.decision, d.model, d.model_version, d.prediction AS before, r.action, r.prediction AS after, r.reviewer,
    ROW_NUMBER() OVER (PARTITION BY r.seq ORDER BY d.seq DESC) AS place
  FROM reviews AS r LEFT JOIN decisions AS d ON d.decision = r.decision AND d.seq < r.seq
  WHERE r.action IN ('override', 'reverse', 'stop', 'not_use')
  UNION ALL
  SELECT time, decision, model, model_version, NULL, 'override', prediction, reviewer, 1 FROM decisions WHERE overridden
) AS changed
WHERE place = 1
ORDER BY time DESC
