"""A way to make a turn of the engine raise, as a bug in it would."""

from trio_gossip.engine._claims.admission import Admission


def let_hook_errors_escape(monkeypatch):
    """Let an exception from the ``admit`` hook propagate out of the turn."""

    def admits(self, claim, entry, names=()):
        return self._ask_hook(claim, names)

    monkeypatch.setattr(Admission, "admits", admits)
