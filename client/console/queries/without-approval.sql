-- Model versions that made decisions while not approved
SELECT d.model, d.model_version, COUNT(*) AS decisions, MIN(d.time) AS first
FROM decisions AS d
LEFT JOIN (
  SELECT model, model_version, event, seq, LEAD(seq) OVER (PARTITION BY model, model_version ORDER BY seq) AS next
  FROM lifecycle WHERE event IN ('deployment_approved', 'rollback', 'retired')
) AS l
  ON l.model = d.model AND l.model_version = d.model_version AND l.event = 'deployment_approved'
    AND l.seq < d.seq AND (l.next IS NULL OR l.next > d.seq)
WHERE l.seq IS NULL
GROUP BY d.model, d.model_version ORDER BY decisions DESC
