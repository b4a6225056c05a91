-- A gateway names its API among the parameters of each result, and records each of its calls.
WITH writes AS (
  SELECT seq, time, tenant, subject, decision,
    COALESCE(field(line, 'model_name'), field(line, 'computation_type')) AS model,
    field(line, 'model_version') AS model_version, strpos(line, '"original_prompt_hash"') > 0 AS is_semantic,
    TRY_CAST(field(line, 'input_tokens') AS BIGINT UNSIGNED) AS tokens_input,
    TRY_CAST(field(line, 'output_tokens') AS BIGINT UNSIGNED) AS tokens_output
  FROM ledger
  WHERE op = 'cache.write' AND strpos(line, 'candor_api') = 0 AND strpos(line, '"candor-import-lock"') = 0
), results AS (
  SELECT tenant, subject, MIN(model) AS model, MIN(model_version) AS model_version, BOOL_OR(is_semantic) AS is_semantic,
    MIN(tokens_input) AS tokens_input, MIN(tokens_output) AS tokens_output
  FROM writes GROUP BY tenant, subject
), recorded_cases AS (
  SELECT DISTINCT tenant, decision, model FROM ledger
  WHERE kind = 'inference' AND decision IN (SELECT decision FROM writes WHERE decision IS NOT NULL)
), recorded_hits AS (
  SELECT TRY_CAST(field(line, 'read_seq') AS BIGINT UNSIGNED) AS seq FROM ledger
  WHERE kind = 'inference' AND served_from IN ('exact', 'semantic') AND source IS NULL
), others AS (
  -- The attempts of one lookup have the same request ID, and the last one was delivered. Whoever lost a
  -- conflict has called the model too.
  SELECT tenant, subject, op = 'cache.read_hit' AS is_hit, MAX(seq) AS seq, MAX(time) AS time FROM ledger
  WHERE op IN ('cache.read_hit', 'cache.write_conflict') AND subject IN (SELECT subject FROM results)
  GROUP BY tenant, subject, op, actor, substr(line, strpos(line, '"request_id":'), 50)
)
SELECT w.seq, w.time, w.tenant, w.model, w.model_version, FALSE AS is_hit, w.is_semantic, w.tokens_input, w.tokens_output
FROM recorded_cases AS c RIGHT JOIN writes AS w ON c.tenant = w.tenant AND c.decision = w.decision AND c.model = w.model
WHERE c.decision IS NULL
UNION ALL
SELECT o.seq, o.time, o.tenant, r.model, r.model_version, o.is_hit, r.is_semantic, r.tokens_input, r.tokens_output
FROM results AS r JOIN others AS o ON o.tenant = r.tenant AND o.subject = r.subject
LEFT JOIN recorded_hits AS h ON h.seq = o.seq
WHERE h.seq IS NULL
