"""What a wire can say, in so far as the engine has to know."""

from __future__ import annotations

from typing import Final

import attrs

from trio_gossip._model.members import INCARNATION_JUMP_MAX, INCARNATION_MAX
from trio_gossip._util.exports import exported_from


@exported_from("trio_gossip.codec")
@attrs.frozen(kw_only=True)
class Traits:
    """The defaults are those of the native wire, and of codecs that have no ``traits``."""

    incarnation_max: int = INCARNATION_MAX
    """Highest incarnation that can be written."""
    accusation_whole: int = INCARNATION_JUMP_MAX
    """Up to this incarnation an accusation counts whole, whatever is known of the member."""
    accusation_jump: int = INCARNATION_JUMP_MAX
    """Most by which an accusation raises the incarnation that is known of a member: less where a
    lie could take it to the last number there is."""
    looks_first: bool = False
    """An exchange tells the peer all that we know, and nobody can refuse it. So each one with
    somebody who is no active member begins with a look at what is known there."""
    one_write: bool = False
    """The peer reads one sealed frame from each direction of a stream."""
    ends_speak: bool = False
    """The end of a stream is the answer to a message, and a reset is an error that peers log: so no
    stream is reset on purpose."""
    empty_messages: bool = True
    """A message by stream may have no bytes."""
    plain_messages: bool = True
    """Members take messages of the application that are in no envelope of a service."""
    has_services: bool = True
    """Members take more than membership and messages: requests and news of services, trials of
    their addresses."""
    news_of: frozenset[int] = frozenset()
    """Codes of services that live by news alone, and so have members all the same."""
    moves_names: bool = True
    """Members believe that a name has moved before its former address was given up."""
    numbered_broadcasts: bool = True
    """A broadcast carries its origin and a number, by which its copies are recognised."""


NATIVE: Final = Traits()


def traits_of(codec: object) -> Traits:
    """What the wire of a codec can say."""
    return getattr(codec, "traits", NATIVE)
