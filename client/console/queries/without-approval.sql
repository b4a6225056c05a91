-- Model versions used without an approval, or with one only as stated afterwards
SELECT d.model, d.model_version, COUNT(CASE WHEN l.seq IS NULL AND d.kind = 'decision' THEN 1 END) AS decisions,
  COUNT(CASE WHEN l.seq IS NULL AND d.kind = 'inference' THEN 1 END) AS calls, MIN(LEAST(d.occurred, d.time)) AS first,
  COUNT(l.seq) AS as_stated
FROM (
  SELECT model, model_version, event, seq, date_trunc('second', time) AS recorded,
    date_trunc('second', LEAST(occurred, time)) AS since,
    LEAD(LEAST(occurred, time)) OVER (PARTITION BY model, model_version ORDER BY LEAST(occurred, time), seq) AS next,
    MIN(CASE WHEN event <> 'deployment_approved' THEN seq END) OVER (PARTITION BY model, model_version ORDER BY seq DESC) AS withdrawn
  FROM lifecycle WHERE event IN ('deployment_approved', 'rollback', 'retired')
) AS l -- the smaller side first: the join holds it in memory
RIGHT JOIN entries AS d
  ON l.model = d.model AND l.model_version = d.model_version AND l.event = 'deployment_approved' AND l.seq < d.seq
    AND l.since <= LEAST(d.occurred, d.time) AND (l.next IS NULL OR l.next > LEAST(d.occurred, d.time))
WHERE d.kind IN ('decision', 'inference') AND NOT retracted(d.seq)
  AND (l.seq IS NULL OR l.recorded > LEAST(d.occurred, d.time) OR l.withdrawn < d.seq)
GROUP BY d.model, d.model_version ORDER BY decisions DESC, calls DESC, d.model, d.model_version
