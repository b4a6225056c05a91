-- A gateway names its API among the parameters of each result, and records each of its calls.
WITH writes AS (
  SELECT seq, time, subject, field(line, 'model_name') AS model,
    TRY_CAST(field(line, 'input_tokens') AS BIGINT) AS tokens_input,
    TRY_CAST(field(line, 'output_tokens') AS BIGINT) AS tokens_output
  FROM ledger WHERE op = 'cache.write' AND strpos(line, 'candor_api') = 0
), results AS (
  SELECT subject, MIN(model) AS model, MIN(tokens_input) AS tokens_input, MIN(tokens_output) AS tokens_output
  FROM writes GROUP BY subject
), recorded AS (
  SELECT TRY_CAST(field(line, 'read_seq') AS BIGINT UNSIGNED) AS seq FROM ledger
  WHERE kind = 'inference' AND served_from IN ('exact', 'semantic') AND source IS NULL
), hits AS (
  -- The attempts of one lookup have the same request ID, and the last one was delivered.
  SELECT subject, MAX(seq) AS seq, MAX(time) AS time FROM ledger
  WHERE op = 'cache.read_hit' AND subject IN (SELECT subject FROM results)
  GROUP BY subject, actor, substr(line, strpos(line, '"request_id":'), 50)
)
SELECT seq, time, model, FALSE AS is_hit, tokens_input, tokens_output FROM writes WHERE model IS NOT NULL
UNION ALL
SELECT hit.seq, hit.time, results.model, TRUE, results.tokens_input, results.tokens_output
FROM results JOIN hits AS hit ON hit.subject = results.subject LEFT JOIN recorded ON recorded.seq = hit.seq
WHERE recorded.seq IS NULL
