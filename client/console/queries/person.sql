-- All that was recorded in the cases of a person
-- person: their name, as it was recorded
SELECT e.time, e.kind, e.decision, e.model, e.model_version, e.prediction, e.confidence, e.action, e.status
FROM (SELECT DISTINCT decision FROM entries WHERE person = $person) AS own -- few rows before many: the join keeps the first
JOIN entries AS e ON e.decision = own.decision
ORDER BY e.seq DESC
