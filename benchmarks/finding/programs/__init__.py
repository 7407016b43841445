"""One module for each program. Its docstring gives the mistake, and the faults that reveal it.

A module's ``PROGRAM`` describes it. ``run.fixed`` selects the twin without the mistake.
"""
