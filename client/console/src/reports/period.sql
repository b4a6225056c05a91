SELECT DISTINCT decision FROM ledger
WHERE kind IN ('agent', 'api_call', 'decision', 'inference', 'tool') AND decision IS NOT NULL
  AND LEAST(occurred, time) >= CAST($since AS TIMESTAMPTZ) AND LEAST(occurred, time) <= CAST($until AS TIMESTAMPTZ)
  AND ($model = '' OR model = $model) AND ($version = '' OR model_version = $version)
  AND ($category = '' OR category = $category)
