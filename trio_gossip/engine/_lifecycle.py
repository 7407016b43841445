"""This member's own life: it appears, changes its metadata, leaves and comes back."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import ConfigError, LocalProtocolError
from trio_gossip._model.events import MemberJoined, MemberLeft, MemberUpdated, Reason
from trio_gossip._model.members import META_BYTES_MAX, MemberState
from trio_gossip.codec._native.summary import SUMMARY_BYTES
from trio_gossip.codec.messages import Ping
from trio_gossip.engine.membership._records import claim_of, with_state

if TYPE_CHECKING:
    from trio_gossip._model.addresses import Address
    from trio_gossip._model.members import Member
    from trio_gossip.engine._components import Components
    from trio_gossip.engine._context import Context
    from trio_gossip.engine.outputs import Token

VOUCHER_BYTES: Final = 64
"""Room kept in this member's announcement for the name of a member that vouches for a move."""

INTRODUCTIONS_MAX: Final = 32
"""Members that a newcomer tells of itself directly; in larger clusters gossip reaches more."""


class Lifecycle:
    """Changes of this member that it makes itself."""

    def __init__(self, node: Context, parts: Components) -> None:
        self._node = node
        self._parts = parts
        parts.timers["farewell"] = self._leave
        self._farewells: list[Token] = []
        """Commands to leave that wait for what has to be said before."""
        me = node.me.member
        if not self._fits(me):
            raise ConfigError(
                f"name ({len(me.name)} characters) and meta ({len(me.meta)} bytes) do not fit a"
                f" packet of {node.packet_limit} bytes"
            )
        ping = Ping(2**32 - 1, me.name, me.name, summary=bytes(SUMMARY_BYTES))
        if not node.outbox.fits(node.codec.encode(ping)):
            raise ConfigError(f"packets of {node.packet_limit} bytes cannot hold a ping")

    def start(self, *, known: bool = False) -> None:
        """Appear for the first time, or as a member that everybody knows already."""
        node = self._node
        node.table.touch(node.me, now=node.now)
        if not known:
            node.tell(node.own_claim())
        self._appear()

    def introduce(self) -> None:
        """After a join: tell members ourselves, beside the gossip that has begun.

        The transmit limit lets one piece of news in twenty miss somebody in a cluster of eight,
        and a member that is thought dead must not stay so until the next push/pull.
        """
        node = self._node
        if node.leaving:
            return
        for entry in node.peers(INTRODUCTIONS_MAX):
            member = entry.member
            node.outbox.packet(member.address, member.name, node.own_claim())

    def check_present(self) -> None:
        """Raise LocalProtocolError when this member has left."""
        if self._node.leaving:
            raise LocalProtocolError("this member has left; join again first")

    def check_meta(self, meta: bytes) -> None:
        """Raise LocalProtocolError when ``meta`` cannot be announced."""
        self.check_present()
        if len(meta) > META_BYTES_MAX:
            raise LocalProtocolError(
                f"meta has {len(meta)} bytes, at most {META_BYTES_MAX} are allowed"
            )
        if not self._fits(self._with_meta(meta)):
            raise LocalProtocolError("name and meta together do not fit a packet")

    def update_meta(self, meta: bytes) -> None:
        """Announce other metadata; ``check_meta`` has been asked."""
        self._announce(self._node.me.member, self._with_meta(meta))

    def move(self, address: Address) -> None:
        """Announce another address; a leaving member has none to announce."""
        node = self._node
        before = node.me.member
        if node.leaving or address == before.address:
            return
        after = attrs.evolve(before, incarnation=before.incarnation + 1, address=address)
        self._announce(before, after)
        self._parts.reach.start()

    def _announce(self, before: Member, after: Member) -> None:
        node = self._node
        self._parts.refutation.announce(after)
        node.table.version += 1
        node.outbox.notify(
            MemberUpdated(after, node.table.version, Reason.ANNOUNCED, previous=before)
        )

    def leave(self, token: Token) -> None:
        """Stop taking part and say goodbye, once services have said what has to come before."""
        node = self._node
        wait = 0.0 if node.leaving else self._parts.requests.farewell()
        if wait:
            self._farewells.append(token)
            node.timers.set(("farewell", token), node.now + wait)
        else:
            self._leave(token)

    def _leave(self, token: Token) -> None:
        if token in self._farewells:
            self._farewells.remove(token)
        parts = self._parts
        news = not self._node.leaving
        parts.detector.stop()
        parts.sync.stop()
        parts.rejoin.stop()
        parts.reach.stop()
        parts.takeover.clear()
        parts.returns.clear()
        parts.leaving.start(token)
        if news:
            self._tell_change(MemberLeft, Reason.GOODBYE)

    def come_back(self) -> None:
        """After a leave: be a member again, above the incarnation at which we left."""
        node = self._node
        for token in self._farewells:
            node.timers.cancel(("farewell", token))
            node.outbox.complete(token, 0)
        self._farewells.clear()
        if not node.leaving:
            return
        self._parts.leaving.finish()
        node.leaving = False
        mine = node.me.member
        back = with_state(mine, MemberState.ALIVE, mine.incarnation + 1)
        node.table.replace(node.me, back, now=node.now)
        node.members_changed()
        node.tell(node.own_claim())
        self._appear()

    def _appear(self) -> None:
        self._tell_change(MemberJoined, Reason.STARTED)
        self._parts.detector.start()
        self._parts.sync.start()
        self._parts.rejoin.start()
        self._parts.reach.start()

    def _tell_change(self, event: type[MemberJoined | MemberLeft], reason: Reason) -> None:
        node = self._node
        node.table.version += 1
        me = node.me.member
        score = node.awareness.score
        node.outbox.notify(event(me, node.table.version, reason, health_score=score))

    def _with_meta(self, meta: bytes) -> Member:
        me = self._node.me.member
        return attrs.evolve(me, incarnation=me.incarnation + 1, meta=meta)

    def _fits(self, me: Member) -> bool:
        """True when every member can pass on what we say of ourselves."""
        claim = claim_of(me)
        claim.vouched_by = "x" * VOUCHER_BYTES
        return self._node.outbox.fits(self._node.codec.encode(claim))
