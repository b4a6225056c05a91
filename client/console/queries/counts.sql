-- Record counts by kind
SELECT kind, COUNT(*) AS records, MIN(LEAST(occurred, time)) AS first, MAX(LEAST(occurred, time)) AS last,
  COUNT(CASE WHEN time > LEAST(occurred, time) + INTERVAL '1 day' THEN 1 END) AS recorded_late
FROM entries WHERE kind IS NOT NULL GROUP BY kind ORDER BY records DESC
