"""Runs as data: what happens to a cluster and when; drawn from a seed, played, shrunk, saved.

``scenario.py`` has the data and its files, ``drawing.py`` makes a scenario out of a seed,
``player.py`` plays it, ``shrinking.py`` makes a failing one small. What can be done to a cluster
is in ``kinds/``; what that is made of, in ``step.py`` and ``kind.py``.
"""
