-- Gaps in the sequence numbers of each gateway and buffered SDK (excluding the last ten minutes)
SELECT n.source AS gateway, COUNT(DISTINCT n.source_seq) AS recorded, MAX(s.newest) AS newest,
  MAX(s.newest) - MAX(s.before) - COALESCE(MAX(x.numbers), 0) AS numbered,
  MAX(s.newest) - MAX(s.before) - COALESCE(MAX(x.numbers), 0) - COUNT(DISTINCT n.source_seq) AS missing,
  COUNT(DISTINCT CASE WHEN n.error_type = 'gateway-stopped' THEN n.source_seq END) AS without_outcome,
  COUNT(DISTINCT n.actor) - 1 AS other_actors, COALESCE(MAX(x.numbers), 0) AS expired
FROM (
  SELECT source, MAX(source_seq) AS newest,
    -- If the replica was pruned, skip the numbers near its start: records can arrive out of order.
    CASE WHEN (SELECT first_entry FROM copy) = 0 THEN 0 ELSE COALESCE(
      MAX(CASE WHEN seq < (SELECT first_entry FROM copy) + 10000 THEN source_seq END), MIN(source_seq) - 1
    ) END AS before
  FROM entries
  WHERE source_seq IS NOT NULL AND time <= (SELECT sealed FROM copy) - INTERVAL '10 minutes'
  GROUP BY source
) AS s -- the smaller side first: the join holds it in memory
LEFT JOIN expired_numbers AS x ON x.source = s.source
JOIN entries AS n ON n.source = s.source AND n.source_seq > s.before AND n.source_seq <= s.newest
WHERE n.source_seq IS NOT NULL -- skips the files without numbers
GROUP BY n.source ORDER BY n.source
