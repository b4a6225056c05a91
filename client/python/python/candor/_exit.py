"""Runs a callback on the ways out of a process that skip `atexit`. SIGTERM is handled natively."""

from __future__ import annotations

import asyncio
import functools
import os
import sys
from collections.abc import Callable
from typing import Any, NoReturn


class ExitHooks:
    """Hooks into the libraries that the program has loaded. It imports none of them."""

    def __init__(self, flush: Callable[[], None], close: Callable[[], None]) -> None:
        """`close` runs if the process is certain to end, and `flush` if it is likely to."""
        self._flush, self._close = flush, close
        self._missing: dict[str, Callable[[Any], bool]] = {
            "os": self._hook_os_exit,
            "uvicorn.server": self._hook_uvicorn,
            "celery.signals": self._hook_celery,
        }

    def install(self) -> None:
        """Hooks into what was imported since the last call. Forked children inherit the hooks."""
        for name in filter(sys.modules.__contains__, list(self._missing)):
            hook = self._missing.pop(name, None)
            # Another thread may still be importing the module.
            if hook is not None and not hook(sys.modules[name]):
                self._missing[name] = hook

    def _hook_os_exit(self, _module: Any) -> bool:
        """Forked workers end here, such as those of `multiprocessing`, Celery and RQ."""
        original = os._exit

        @functools.wraps(original)
        def close_and_exit(status: int) -> NoReturn:
            try:
                self._close()
            finally:
                original(status)

        os._exit = close_and_exit
        return True

    def _hook_uvicorn(self, module: Any) -> bool:
        """After its last request, uvicorn removes the handler of SIGTERM and raises that signal."""
        original = getattr(getattr(module, "Server", None), "shutdown", None)
        if original is None:
            return False

        @functools.wraps(original)
        async def shut_down_and_flush(*args: Any, **kwargs: Any) -> Any:
            try:
                return await original(*args, **kwargs)
            finally:
                # The loop may have other work, if the server is a part of a larger program.
                await asyncio.to_thread(self._flush)

        module.Server.shutdown = shut_down_and_flush
        return True

    def _hook_celery(self, module: Any) -> bool:
        """This comes before a pool's process reports its end, upon which its parent signals it."""
        signal = getattr(module, "worker_process_shutdown", None)
        if signal is None:
            return False

        def flush(**_: object) -> None:
            self._flush()

        signal.connect(flush, weak=False)
        return True
