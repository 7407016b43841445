"""The checker that compares what a replica has lost with what its holders have reported.

A write that was answered is *lost* if no running holder and no store has it in the end. A holder
that had it must then have warned. A warning is *false* if its member's drain had all the time that
it needed, or if a holder that stays has all its answered writes.
:class:`Excuse` lists the exceptions.

The warning says "may", so it is not false just because the last periodic save happened to have
everything: the member takes no snapshot at the cut, and cannot know that.
"""

from dataclasses import dataclass, field
from enum import Enum

REPORTS = "may lose", "could not be saved at the stop", "no other member has taken its state"
"""The parts by which the warnings of a loss are known."""

NOTICE_SECONDS = 3
"""Seconds within which a member of these small clusters suspects a peer that has crashed."""


class Excuse(Enum):
    """Each case in which a loss is not reported, or a report is false, with its reason.

    The histories do not play ``CUT_LINK`` and ``UNPUBLISHED``.
    """

    # Losses without a report.
    KILLED = "A holder that is killed, or stops without a drain, cannot log anything."
    HEIR_ENDS_UNNOTICED = (
        "The heir ends so late that it is still listed as alive at the cut, or it is killed later."
    )
    CUT_LINK = (
        "Only the link to the heir breaks after it has taken the state. Other members keep it"
        " alive, and it confirms no deltas before the last flush."
    )
    UNPUBLISHED = (
        "The program changes the state without publishing, after the heir has taken it."
        " Only a snapshot would show that, and a drain without a last flush takes none."
    )

    # Reports although a holder that stays has the state.
    HEIR_IS_GONE = (
        "The heir has stopped since, and a third holder has the state. The member has not asked"
        " that one, which might be stopping too."
    )
    NO_TIME_TO_ASK = "The drain is cut before a holder could confirm that it has the state."


@dataclass
class Account:
    """What one holder has done. Times are those of the network.

    Attributes:
        words: Its state.
        answered: The writes whose callers have had its response.
        reports: Its warnings of a loss.
        began: When its last drain began, or None if it stays or is killed.
        ended: When it stopped, however that was.
        is_cut: Whether the history has kept its drain from finishing.
        is_rushed: Whether the history has cut its drain before the halfway flush.
    """

    name: str
    words: set = field(default_factory=set)
    answered: set = field(default_factory=set)
    reports: list = field(default_factory=list)
    began: float | None = None
    ended: float | None = None
    is_cut: bool = False
    is_rushed: bool = False

    @property
    def stays(self):
        return self.ended is None

    @property
    def is_killed(self):
        return self.began is None and not self.stays


def lost_writes(accounts, saved):
    """Return the answered writes that are neither saved, nor with a holder that stays."""
    kept = saved.union(*(account.words for account in accounts if account.stays))
    return set().union(*(account.answered for account in accounts)) - kept


def unreported_losses(accounts, saved):
    """Return each lost write of which nobody has warned, with its excuse or None."""
    reported = set().union(*(account.words for account in accounts if account.reports))
    silent = lost_writes(accounts, saved) - reported
    return {
        word: _excuse_silence(writer, accounts)
        for writer in accounts
        for word in writer.answered & silent
    }


def _excuse_silence(writer, accounts):
    if writer.is_killed:
        return Excuse.KILLED
    if any(peer.is_killed and peer.ended > writer.ended - NOTICE_SECONDS for peer in accounts):
        return Excuse.HEIR_ENDS_UNNOTICED
    return None


def false_reports(accounts):
    """Return the name of each holder that has warned without a risk, with its excuse or None."""
    false = {}
    for account in accounts:
        # A store that could not be written is worth a warning even if a peer has the state.
        reports = [text for text in account.reports if "could not be saved" not in text]
        if not account.is_cut and any("may lose" in text for text in reports):
            false[account.name] = None
        elif reports and any(peer.stays and account.answered <= peer.words for peer in accounts):
            false[account.name] = _excuse_report(account, accounts)
    return false


def _excuse_report(account, accounts):
    if account.is_rushed:
        return Excuse.NO_TIME_TO_ASK
    gone = [peer for peer in accounts if peer is not account and not peer.stays]
    # An heir has to outlast the first half of the drain.
    if any(account.began + 4 < peer.ended < account.ended + 1 for peer in gone):
        return Excuse.HEIR_IS_GONE
    return None


def check(accounts, saved):
    """Fail on a silent loss or a false report that has no excuse."""
    silent = [word for word, excuse in unreported_losses(accounts, saved).items() if not excuse]
    assert not silent, f"lost without a report: {sorted(silent)}"
    false = [name for name, excuse in false_reports(accounts).items() if not excuse]
    assert not false, f"reported without a risk: {false}"
