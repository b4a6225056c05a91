-- Cases awaiting human review, most urgent first
SELECT occurred, time, late, decision, due, overdue, model, model_version, prediction, confidence, risk
FROM (
  SELECT r.occurred, d.time, d.time > r.occurred + INTERVAL '1 day' AS late,
    d.decision, r.due, r.is_overdue AS overdue, d.model, d.model_version, d.prediction, d.confidence, d.risk,
    r.seq, ROW_NUMBER() OVER (PARTITION BY d.decision ORDER BY r.due NULLS LAST, r.occurred, r.seq) AS place
  FROM required_reviews AS r -- the smaller side first: the join holds it in memory
  JOIN entries AS d ON d.seq = r.seq
  WHERE r.is_waiting
) AS waiting
WHERE place = 1 -- a case's most urgent decision or call
ORDER BY due NULLS LAST, occurred, seq
