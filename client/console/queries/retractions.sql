-- Retracted records by case, newest first
SELECT r.time, r.decision, c.records, r.approver, r.reason_code AS reason, r.actor
FROM (SELECT decision, COUNT(*) AS records FROM entries WHERE retracted(seq) GROUP BY decision) AS c
JOIN entries AS r ON r.decision = c.decision
WHERE r.kind = 'import_retraction'
ORDER BY r.seq DESC
