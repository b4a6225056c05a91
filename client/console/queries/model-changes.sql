-- What happened to the models, the newest first
SELECT time, model, model_version, event, actor FROM lifecycle ORDER BY seq DESC
