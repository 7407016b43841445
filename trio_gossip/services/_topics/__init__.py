"""The sans-IO publish/subscribe protocol. The caller supplies the bytes and the clock.

Each publisher keeps a log of its recent messages, and each subscriber tracks its position in that
log. Positions are *stamps*: unique nanosecond timestamps from the publisher's monotonic clock.
"""
