"""Tells why a file is being closed. Wrappers call `close` after exceptions and from finalisers, without saying so."""

import enum
import inspect
import io
import sys
import threading
import weakref
from collections.abc import Iterator
from traceback import walk_tb
from types import FrameType


class Outcome(enum.Enum):
    SUCCESS = enum.auto()
    FAILURE = enum.auto()
    UNKNOWN = enum.auto()


class Circumstances:
    """The state of a program when it opened a file, with which later states are compared."""

    def __init__(self) -> None:
        self._handled = sys.exc_info()[1]
        self._fatal = _fatal_exception()
        self._was_cleanup = _is_cleanup()
        self._callers = [frame.f_code for frame in frames()]

    def outcome_of_close(self) -> Outcome:
        if not self._was_cleanup and _is_cleanup():
            return self.outcome_of_finaliser()
        return outcome_of(self.new_exception())

    def outcome_of_finaliser(self) -> Outcome:
        error = self.new_exception()
        traceback = error.__traceback__ if error is not None and outcome_of(error) is Outcome.FAILURE else None
        # The garbage collector may also run while unrelated code handles an exception.
        has_opener_failed = traceback is not None and traceback.tb_frame.f_code in self._callers
        return Outcome.FAILURE if has_opener_failed or self.is_dying() else Outcome.UNKNOWN

    def new_exception(self) -> BaseException | None:
        error = sys.exc_info()[1]
        return None if error is self._handled else error

    def is_dying(self) -> bool:
        return _fatal_exception() not in (None, self._fatal) and not hasattr(sys, "ps1")


def outcome_of(error: BaseException | None) -> Outcome:
    """Classifies the exception with which a block ends."""
    if error is None:
        return Outcome.SUCCESS
    if isinstance(error, SystemExit) and error.code in (None, 0):
        # A handler of SIGTERM may exit with status 0 in the middle of a save.
        is_interruption = any(_is_signal_handler(frame) for frame, _ in walk_tb(error.__traceback__))
        return Outcome.UNKNOWN if is_interruption else Outcome.SUCCESS
    return Outcome.UNKNOWN if isinstance(error, GeneratorExit) else Outcome.FAILURE


def frames() -> Iterator[FrameType]:
    """Yields the frames of this thread, innermost first."""
    frame = inspect.currentframe()
    while frame and (frame := frame.f_back):
        yield frame


def _is_signal_handler(frame: FrameType) -> bool:
    """Recognises a handler by its argument, the interrupted frame."""
    call = inspect.getargvalues(frame)
    arguments = [call.locals.get(name) for name in call.args]
    if call.varargs and isinstance(rest := call.locals.get(call.varargs), tuple):
        arguments += rest
    return any(type(argument) is FrameType for argument in arguments)


def _fatal_exception() -> object:
    return getattr(sys, "last_value", None)


def _is_cleanup() -> bool:
    """Returns whether this thread is running a finaliser or an exit handler."""
    main = threading.main_thread()
    if sys.is_finalizing() or (threading.get_ident() == main.ident and not main.is_alive()):
        return True
    for frame in frames():
        if frame.f_code.co_name == "__del__" or frame.f_code is weakref.finalize.__call__.__code__:
            return True
        # The finaliser of IOBase has no frame, but marks its object.
        owner = frame.f_locals.get("self") if frame.f_code.co_name == "close" else None
        if isinstance(owner, io.IOBase) and getattr(owner, "_finalizing", False):
            return True
    return False
