"""Connects the calls of the native module to the running event loop."""

from __future__ import annotations

import asyncio
import itertools
from typing import Any

from candor._candor import Call, Completions


class _Waiters:
    """The calls in flight on one event loop, which share one socket."""

    def __init__(self) -> None:
        self.completions = Completions()
        self.futures: dict[int, asyncio.Future[None]] = {}
        self.ids = itertools.count()

    def wake(self) -> None:
        for call_id in self.completions.take():
            future = self.futures.get(call_id)
            if future is not None and not future.done():
                future.set_result(None)


_waiters: dict[asyncio.AbstractEventLoop, _Waiters] = {}


async def wait(call: Call) -> Any:
    """Runs a call and returns its result. Cancelling the task cancels the call."""
    loop = asyncio.get_running_loop()
    waiters = _waiters.get(loop)
    if waiters is None:
        waiters = _waiters[loop] = _Waiters()
        loop.add_reader(waiters.completions.fileno(), waiters.wake)
    call_id = next(waiters.ids)
    future = waiters.futures[call_id] = loop.create_future()
    try:
        call.start(waiters.completions, call_id)
        await future
        return call.result()
    finally:
        call.cancel()
        # A traceback keeps this frame, and others may be waiting for what the call holds.
        del call
        del waiters.futures[call_id]
        if not waiters.futures:
            _waiters.pop(loop, None)
            if not loop.is_closed():
                loop.remove_reader(waiters.completions.fileno())
