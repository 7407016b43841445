"""The local member's lifecycle: starting, changing metadata or address, leaving and rejoining.

Every change of metadata or address, and every return after a leave, raises the incarnation, so that
the new claim supersedes all earlier claims.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from trio_gossip._model.errors import ConfigError, LocalProtocolError, LocalUnavailableError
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
"""Bytes reserved in this member's alive message for the name of a member that vouches for an
address change.
"""

INTRODUCTIONS_MAX: Final = 32
"""Maximum number of members to which a joining member announces itself directly. In larger
clusters, gossip reaches the rest.
"""


class Lifecycle:
    """The changes that the local member makes to its own entry."""

    def __init__(self, context: Context, components: Components) -> None:
        self._context = context
        self._components = components
        components.timers["farewell"] = self._leave
        self._farewells: list[Token] = []
        """Leave commands that wait for the services to send their final updates."""
        me = context.me.member
        if not self._fits(me):
            raise ConfigError(
                f"name ({len(me.name)} characters) and meta ({len(me.meta)} bytes) do not fit a"
                f" packet of {context.packet_limit} bytes"
            )
        ping = Ping(2**32 - 1, me.name, me.name, summary=bytes(SUMMARY_BYTES))
        if not context.outbox.fits(context.codec.encode(ping)):
            raise ConfigError(f"packets of {context.packet_limit} bytes cannot hold a ping")

    def start(self, *, known: bool = False) -> None:
        """Start participating, and announce this member unless it is already ``known``."""
        context = self._context
        context.table.touch(context.me, now=context.now)
        if not known:
            context.enqueue_broadcast(context.own_claim())
        self._appear()

    def introduce(self) -> None:
        """Announce this member directly to other members after a join, in addition to gossip.

        With the retransmit limit alone, one update in twenty misses some member in a cluster of
        eight. A member that is believed dead should not stay so until the next push/pull.
        """
        context = self._context
        if context.leaving:
            return
        for entry in context.peers(INTRODUCTIONS_MAX):
            member = entry.member
            context.outbox.packet(member.address, member.name, context.own_claim())

    def check_present(self) -> None:
        """Raise ``LocalProtocolError`` if this member has left."""
        if self._context.leaving:
            raise LocalUnavailableError("this member has left; join again first")

    def check_meta(self, meta: bytes) -> None:
        """Raise ``LocalProtocolError`` if ``meta`` cannot be announced."""
        self.check_present()
        if len(meta) > META_BYTES_MAX:
            raise LocalProtocolError(
                f"meta has {len(meta)} bytes, at most {META_BYTES_MAX} are allowed"
            )
        if not self._fits(self._with_meta(meta)):
            raise LocalProtocolError("name and meta together do not fit a packet")

    def update_meta(self, meta: bytes) -> None:
        """Announce new metadata, which must have passed :meth:`check_meta`."""
        self._announce(self._context.me.member, self._with_meta(meta))

    def move(self, address: Address) -> None:
        """Announce a new address, unless it is unchanged or this member is leaving."""
        context = self._context
        before = context.me.member
        if context.leaving or address == before.address:
            return
        after = attrs.evolve(before, incarnation=before.incarnation + 1, address=address)
        self._components.refutation.former.append(before.address)
        self._announce(before, after)
        self._components.reach.start()

    def add_features(self, features: int) -> None:
        """Add bits to this member's features, and announce them unless it has left."""
        context = self._context
        before = context.me.member
        after = attrs.evolve(before, features=before.features | features)
        if context.leaving:
            context.table.replace(context.me, after, now=context.now)
        else:
            self._announce(before, attrs.evolve(after, incarnation=before.incarnation + 1))

    def _announce(self, before: Member, after: Member) -> None:
        context = self._context
        self._components.refutation.announce(after)
        if (after.meta, after.address) == (before.meta, before.address):
            return  # other members report no update either
        context.table.version += 1
        context.outbox.notify(
            MemberUpdated(after, context.table.version, Reason.ANNOUNCED, previous=before)
        )

    def leave(self, token: Token) -> None:
        """Stop participating and announce the leave, after the services' final updates."""
        context = self._context
        wait = 0.0 if context.leaving else self._components.requests.farewell()
        if wait:
            self._farewells.append(token)
            context.timers.set(("farewell", token), context.now + wait)
        else:
            self._leave(token)

    def _leave(self, token: Token) -> None:
        if token in self._farewells:
            self._farewells.remove(token)
        components = self._components
        is_first_leave = not self._context.leaving
        components.detector.stop()
        components.push_pull.stop()
        components.rejoin.stop()
        components.reach.stop()
        components.takeover.clear()
        components.revival.clear()
        components.leaving.start(token)
        if is_first_leave:
            self._announce_change(MemberLeft, Reason.GOODBYE)

    def come_back(self) -> None:
        """Cancel pending leaves and, if this member has left, return with a higher incarnation."""
        context = self._context
        for token in self._farewells:
            context.timers.cancel(("farewell", token))
            context.outbox.complete(token, 0)
        self._farewells.clear()
        if not context.leaving:
            return
        self._components.leaving.finish()
        context.leaving = False
        mine = context.me.member
        back = with_state(mine, MemberState.ALIVE, mine.incarnation + 1)
        context.table.replace(context.me, back, now=context.now)
        context.members_changed()
        context.enqueue_broadcast(context.own_claim())
        self._appear()

    def _appear(self) -> None:
        self._announce_change(MemberJoined, Reason.STARTED)
        self._components.detector.start()
        self._components.push_pull.start()
        self._components.rejoin.start()
        self._components.reach.start()

    def _announce_change(self, event: type[MemberJoined | MemberLeft], reason: Reason) -> None:
        context = self._context
        context.table.version += 1
        me = context.me.member
        score = context.awareness.score
        context.outbox.notify(event(me, context.table.version, reason, health_score=score))

    def _with_meta(self, meta: bytes) -> Member:
        me = self._context.me.member
        return attrs.evolve(me, incarnation=me.incarnation + 1, meta=meta)

    def _fits(self, me: Member) -> bool:
        """Return whether this member's alive message fits in a packet even with a voucher's
        name.
        """
        claim = claim_of(me)
        claim.vouched_by = "x" * VOUCHER_BYTES
        claim.features = 0  # They share the voucher's room.
        return self._context.outbox.fits(self._context.codec.encode(claim))
