"""An interactive HTML replay of a run's packets and membership views. See :func:`make_page`."""

from trio_gossip.testing.page.document import make_page

__all__ = ["make_page"]
