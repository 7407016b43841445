"""Fault-injection scenarios as data, which can be generated from a seed, played, shrunk and saved.

``scenario.py`` defines the data and its JSON format. ``drawing.py`` generates a scenario from a
seed, ``player.py`` plays it, and ``shrinking.py`` minimizes a failing scenario. ``kinds/`` holds
the faults and workloads that a step can apply, built on ``step.py`` and ``kind.py``.
"""
