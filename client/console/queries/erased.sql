-- Erasures by case, newest first
SELECT MAX(time) AS time, decision, approver, reason_code AS reason, actor, subject FROM entries WHERE op = 'value.erase'
GROUP BY subject, decision, approver, reason_code, actor ORDER BY time DESC, subject
