"""A batch job whose workers log decisions in buffered mode, and never flush.

    job.py process|pool|executor fork|spawn|forkserver own|shared

It logs 20 decisions of the model `$MODEL` to `$SPOOL`. With `own`, only the workers use Candor.
With `shared`, they inherit or unpickle the parent's logger.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
import sys
from concurrent.futures import ProcessPoolExecutor
from typing import Any


def new_logger() -> Any:
    import candor

    buffer = candor.BufferedClient(os.environ["SPOOL"], close_timeout=600)
    return candor.AIAuditLogger(os.environ["MODEL"], "1", spool=buffer)


def score(logger: Any) -> None:
    logger = logger or new_logger()
    for row in range(10):
        logger.log_decision(row, {"row": row}, "approved")


def main(way: str, method: str, owner: str) -> None:
    context = multiprocessing.get_context(method)
    loggers = [new_logger() if owner == "shared" else None] * 2
    if way == "process":
        workers = [context.Process(target=score, args=(logger,)) for logger in loggers]
        for worker in workers:
            worker.start()
        for worker in workers:
            worker.join()
            assert worker.exitcode == 0
    elif way == "pool":
        with context.Pool(2) as pool:  # Leaving the block sends SIGTERM to the workers.
            pool.map(score, loggers)
    else:
        with ProcessPoolExecutor(2, context) as executor:
            list(executor.map(score, loggers))
    if owner == "shared":
        # At its exit, the parent would send what the workers have left, and so hide their failure.
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    main(*sys.argv[1:])
