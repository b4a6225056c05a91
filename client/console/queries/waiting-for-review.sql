-- Decisions awaiting human review, most urgent first
SELECT r.occurred, d.time, d.time > r.occurred + INTERVAL '1 day' AS late,
  d.decision, r.due, r.is_overdue AS overdue, d.model, d.model_version, d.prediction, d.confidence, d.risk
FROM required_reviews AS r -- the smaller side first: the join holds it in memory
JOIN entries AS d ON d.seq = r.seq
WHERE r.is_waiting
ORDER BY r.due NULLS LAST, r.occurred, r.seq
