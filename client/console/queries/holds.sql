-- Cases under a legal hold
SELECT time AS since, decision, approver, reason_code AS reason, actor, subject
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY subject ORDER BY seq DESC) AS place FROM holds) AS h
WHERE place = 1 AND action IS DISTINCT FROM 'lift' -- as for the nodes, any other action sets a hold
ORDER BY since, subject
