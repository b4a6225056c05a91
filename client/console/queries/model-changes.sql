-- Model lifecycle events, newest first
SELECT time, model, model_version, event, actor FROM lifecycle ORDER BY seq DESC
