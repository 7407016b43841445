"""The sans-IO protocol engine. Imports no trio, no clock, no socket, no global randomness."""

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
