-- Retracted records by case, newest first
SELECT MAX(r.time) AS time, r.decision, c.records, r.approver, r.reason_code AS reason, r.actor
FROM (SELECT decision, COUNT(*) AS records FROM entries WHERE retracted(seq) GROUP BY decision) AS c
JOIN entries AS r ON r.decision = c.decision
WHERE r.kind = 'import_retraction'
GROUP BY r.decision, c.records, r.approver, r.reason_code, r.actor
ORDER BY MAX(r.seq) DESC
