-- Decisions that reviewers overrode, reversed, stopped or did not use
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT r.occurred, e.time, e.time > r.occurred + INTERVAL '1 day' AS late,
  e.decision, d.model, d.model_version, r.before, r.action, r.after, e.reviewer, e.actor
FROM case_reviews AS r -- the smaller side first: the join holds it in memory
JOIN entries AS e ON e.seq = r.seq
LEFT JOIN entries AS d ON d.seq = r.decision_seq
WHERE r.is_override AND r.occurred BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
ORDER BY r.occurred DESC, e.time DESC, e.decision, r.seq DESC
