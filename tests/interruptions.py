"""An exception at a chosen moment of a function, as a signal handler would raise it."""

import gc
import sys


class Interrupt(BaseException):
    """Stands in for KeyboardInterrupt, which would end the test run if it escaped."""


def is_start_of_with(frame, c_function):
    """Return whether a ``with`` statement has made this call. Python reports those from 3.14 on.

    Only CPython 3.14 runs a signal handler there. That bug, gh-148874, can leave any lock held.
    """
    if frame.f_code.co_name == "__enter__":
        return False  # an ordinary call, as in threading.Condition
    return c_function.__name__ == "__enter__"


def interrupt_at(moment, function):
    """Call a function, and raise at the given one of its moments. Return whether that came.

    The moments are the start of each Python function and the return of each C function, which is
    where CPython runs signal handlers, apart from the ends of loops.
    """
    moments_left = moment

    def on_event(frame, event, argument):
        nonlocal moments_left
        if event == "c_return" and is_start_of_with(frame, argument):
            return
        if event in ("call", "c_return"):
            moments_left -= 1
            if moments_left < 0:
                raise Interrupt  # this also removes the hook

    # A collection could finalize another test's generator, which would swallow the exception.
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        sys.setprofile(on_event)
        function()
    except Interrupt:
        pass
    finally:
        sys.setprofile(None)
        if was_collecting:
            gc.enable()
    return moments_left < 0
