"""Lets the ranges of one object share a check of its version.

A read joins a check only if that was not yet sent when the read's call began. An earlier one could miss a write.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Hashable, Iterator
from contextvars import ContextVar
from typing import Any

Checks = dict[Hashable, asyncio.Task[Any]]

_of_call: ContextVar[Checks] = ContextVar("goosefs_io_checks")
_unsent: Checks = {}


@contextlib.contextmanager
def one_call() -> Iterator[None]:
    """Makes the tasks that start in the block share all their checks."""
    token = _of_call.set({})
    try:
        yield
    finally:
        _of_call.reset(token)


async def share[T](subject: Hashable, check: Callable[[], Coroutine[Any, Any, T]]) -> T:
    loop = asyncio.get_running_loop()
    checks = _of_call.get(_unsent)
    key = (loop, subject)
    if key not in checks:
        if checks is _unsent:
            # This runs after the tasks that are ready now, and before the first step of the check.
            loop.call_soon(checks.pop, key)
        checks[key] = loop.create_task(_after_ready_tasks(check))
    result: T = await asyncio.shield(checks[key])
    return result


async def _after_ready_tasks[T](check: Callable[[], Coroutine[Any, Any, T]]) -> T:
    # An eager task factory would otherwise send the request at once.
    await asyncio.sleep(0)
    return await check()
