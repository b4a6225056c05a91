-- Erasures by case, newest first
SELECT MAX(time) AS time, decision, approver, reason_code AS reason FROM entries WHERE op = 'value.erase'
GROUP BY decision, approver, reason_code ORDER BY time DESC
