"""``make guards``: remove each condition of an area in turn, and list those that no test misses.

``conditions`` finds the conditions and wraps them in the switch of ``switch``. ``__main__`` does so
in a copy of the project, and runs pytest there with the plugin in ``trials``.
"""
