-- Decisions awaiting human review, oldest first
SELECT LEAST(d.occurred, d.time) AS occurred, d.time, d.time > LEAST(d.occurred, d.time) + INTERVAL '1 day' AS late,
  d.decision, d.model, d.model_version, d.prediction, d.confidence, d.risk
FROM decisions AS d
LEFT JOIN (
  SELECT decision, MAX(seq) AS last, MAX(LEAST(occurred, time)) AS latest FROM reviews GROUP BY decision
) AS r ON r.decision = d.decision
WHERE d.review_required AND d.reviewed IS NOT TRUE -- a review cannot precede its decision
  AND (r.last IS NULL OR r.last < d.seq OR r.latest < date_trunc('second', LEAST(d.occurred, d.time)))
ORDER BY 1, d.seq
