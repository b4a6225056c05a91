-- Distribution of predictions by model version and category (groups of at least 20 decisions)
SELECT model, model_version, category, prediction, decisions, ROUND(decisions * 1.0 / of_all, 3) AS share
FROM (
  SELECT model, model_version, category, prediction, COUNT(*) AS decisions,
    SUM(COUNT(*)) OVER (PARTITION BY model, model_version, category) AS of_all
  FROM decisions GROUP BY model, model_version, category, prediction
) AS counted
WHERE of_all >= 20
ORDER BY model, model_version, category, decisions DESC
