"""The decisions of the search for a member's cluster. ``_runtime/finding/`` does its I/O.

``survey.py`` decides which processes a host has, ``search.py`` which of them to dial, and
``finding.py`` when to search and whether the member is refused. ``ports.py`` limits the packets,
and ``silence.py`` picks the seeds to report. ``vouching.py`` decides who may end a neighbour's wait
for DNS. ``_model/refusals.py`` says what a refusal means.
"""
