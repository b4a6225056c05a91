-- Distribution of predictions by model version and category (groups of at least 20 decisions)
-- since: the earliest date or time (optional)
-- until: the latest date or time (optional)
SELECT model, model_version, category, prediction, decisions, ROUND(decisions * 1.0 / of_all, 3) AS share
FROM (
  SELECT model, model_version, category, MIN(prediction) AS prediction, COUNT(*) AS decisions,
    SUM(COUNT(*)) OVER (PARTITION BY model, model_version, category) AS of_all
  FROM decisions WHERE NOT is_left_out(environment)
    AND LEAST(occurred, time) BETWEEN CAST($since AS TIMESTAMPTZ) AND CAST($until AS TIMESTAMPTZ)
  GROUP BY model, model_version, category, label(prediction)
) AS counted
WHERE of_all >= 20
ORDER BY model, model_version, category, decisions DESC, prediction
