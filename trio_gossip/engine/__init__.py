"""The sans-IO cluster membership engine: SWIM with the Lifeguard extensions.

From SWIM (Das, Gupta and Motivala, 2002) the engine has direct and indirect probes (ping and
ping-req), round-robin selection of probe targets, suspicion with refutation by incarnation number,
and membership updates that are piggybacked on probes. From Lifeguard (Dadgar, Phillips and Currey,
2018) it has the local health score with nacks, suspicion timeouts that shrink with independent
confirmations, and the buddy system, in which a ping tells a suspect about the suspicion. Dedicated
gossip packets, push/pull anti-entropy and fallback pings over a stream follow HashiCorp's
memberlist.

The engine adds lifelines (idle streams that close when a process dies), evidence from closed ports,
timeouts that adapt to round-trip times, digests that trigger anti-entropy, and a clock that skips
the stalls of the local process.

The sans-IO contract:

- The engine performs no I/O and never blocks. It imports no trio, sockets or clocks, and draws
  random numbers only from the generator that it is given.
- A *driver* passes in received bytes, commands and the current time. Each such call is a *turn*,
  and returns a list of outputs that the driver must perform in order.
- The driver calls ``handle_timeout`` when ``next_deadline`` is reached.
- The same configuration, random seed and inputs produce the same outputs, byte for byte.
- Malformed network input is counted and dropped. It never raises an exception.

:class:`Engine` states the contract in full.
"""

from trio_gossip.engine._core import Engine
from trio_gossip.engine._turn.statistics import EngineStatistics
from trio_gossip.engine.outputs import (
    CloseExchange,
    Complete,
    Deliver,
    ExchangeId,
    HandOver,
    Notify,
    OpenExchange,
    Output,
    Remark,
    SendFrame,
    SendPacket,
    Token,
    WatchExchange,
)

__all__ = [
    "CloseExchange",
    "Complete",
    "Deliver",
    "Engine",
    "EngineStatistics",
    "ExchangeId",
    "HandOver",
    "Notify",
    "OpenExchange",
    "Output",
    "Remark",
    "SendFrame",
    "SendPacket",
    "Token",
    "WatchExchange",
]
