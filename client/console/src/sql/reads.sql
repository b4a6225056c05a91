WITH named AS (
  SELECT seq, time, tenant, actor, subject, read_how(line) AS how, read_up_to(line) AS up_to,
    UNNEST(read_positions(line)) AS record_seq
  FROM ledger
  WHERE op = 'record.read' OR kind = 'content_search'
),
records AS (
  SELECT seq, tenant, subject, decision, kind, content
  FROM ledger
  WHERE op = 'record.add' AND content IS NOT NULL
),
covered AS (
  -- A read still counts when its record has expired or was pruned.
  SELECT n.seq, n.time, n.tenant, n.actor, n.how, n.record_seq,
    r.subject, r.decision, r.kind, r.content
  FROM named AS n LEFT JOIN records AS r ON r.tenant = n.tenant AND r.seq = n.record_seq
  UNION ALL
  SELECT n.seq, n.time, n.tenant, n.actor, n.how, r.seq AS record_seq,
    r.subject, r.decision, r.kind, r.content
  FROM named AS n JOIN records AS r ON r.tenant = n.tenant AND r.subject = n.subject
  WHERE n.up_to IS NOT NULL AND r.seq <= n.up_to AND r.seq <> n.record_seq
),
erasures AS (
  SELECT seq, tenant, content FROM ledger WHERE op = 'value.erase'
)
-- Nobody reads what was erased before. The left side of a join is the one that is kept in memory.
SELECT c.seq, c.time, c.tenant, c.actor, c.how, c.record_seq, c.subject, c.decision, c.kind
FROM erasures AS e
RIGHT ANTI JOIN covered AS c ON e.tenant = c.tenant AND e.content = c.content AND e.seq < c.seq
