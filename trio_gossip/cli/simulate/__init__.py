"""The ``simulate`` command: deterministic cluster simulations and their reports."""
