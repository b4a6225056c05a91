-- Record counts by kind
SELECT kind, COUNT(*) AS records, MIN(time) AS first, MAX(time) AS last FROM entries WHERE kind IS NOT NULL GROUP BY kind ORDER BY records DESC
