-- Model versions used without an approval, or with one only as stated afterwards
SELECT d.model, COALESCE(u.answering_version, d.model_version) AS model_version,
  COUNT(CASE WHEN NOT u.is_stated AND d.kind = 'decision' THEN 1 END) AS decisions,
  COUNT(CASE WHEN NOT u.is_stated AND d.kind = 'inference' THEN 1 END) AS calls, MIN(LEAST(d.occurred, d.time)) AS first,
  COUNT(CASE WHEN u.is_stated THEN 1 END) AS as_stated
FROM unapproved_uses AS u -- the smaller side first: the join holds it in memory
JOIN (
  SELECT seq, kind, model, model_version, occurred, time FROM entries WHERE kind IS NOT NULL
  UNION ALL
  SELECT seq, 'inference' AS kind, model, model_version, time AS occurred, time FROM sdk_cache
) AS d ON d.seq = u.seq
GROUP BY 1, 2 ORDER BY decisions DESC, calls DESC, 1, 2
