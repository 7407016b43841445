"""An exception at a chosen moment of a function, as a signal handler would raise it."""

import sys


class Interrupt(BaseException):
    """Stands in for KeyboardInterrupt, which would end the test run if it escaped."""


def interrupt_at(moment, function):
    """Call a function, and raise at the given one of its moments. Return whether that came.

    The moments are the start of each Python function and the return of each C function, which is
    where CPython runs signal handlers, apart from the ends of loops.
    """
    moments_left = moment

    def on_event(_frame, event, argument):
        nonlocal moments_left
        # Only CPython 3.14 runs a handler here. That bug, gh-148874, leaves any lock held.
        if event == "c_return" and argument.__name__ == "__enter__" and sys.version_info >= (3, 14):
            return
        if event in ("call", "c_return"):
            moments_left -= 1
            if moments_left < 0:
                raise Interrupt  # this also removes the hook

    try:
        sys.setprofile(on_event)
        function()
    except Interrupt:
        pass
    finally:
        sys.setprofile(None)
    return moments_left < 0
