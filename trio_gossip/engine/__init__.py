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

The engine imports no trio, sockets or clocks. A *driver* passes in received bytes, commands and the
current time, and performs the outputs of each such call in order. :class:`Engine` states the
contract.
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
