-- Record counts by kind
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT kind, COUNT(*) AS records, MIN(LEAST(occurred, time)) AS first, MAX(LEAST(occurred, time)) AS last,
  COUNT(CASE WHEN time > LEAST(occurred, time) + INTERVAL '1 day' THEN 1 END) AS recorded_late
FROM entries WHERE kind NOT IN ('candor.role', 'candor.setting', 'candor.tenant') AND kind NOT LIKE 'candor.expiry.%' AND NOT retracted(seq) AND NOT is_copy(seq)
  AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
GROUP BY kind ORDER BY records DESC, kind
