"""``--gossip-shrink``: the search for the fewest random faults with which a test still fails.

``search.py`` chooses the sets of faults to try, and ``investigation.py`` draws the conclusion for
one failure. Neither knows pytest or processes. ``failure.py`` is the data that they work on.

``hooks.py`` collects the failures of pytest's run, and prints the conclusions. ``replayer.py``
starts a process for each replay, in which ``inside_replay.py`` runs the one test.
"""
