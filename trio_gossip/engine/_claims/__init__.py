"""Membership updates (alive, suspect, dead): which are accepted, and what they change.

A *claim* is an alive, suspect or dead message about one member. ``rules`` orders claims as SWIM
does. Before an alive claim is applied, it must pass ``admission``, and may have to be verified by
``conflicts`` (a changed address) or ``revival`` (a member that was gone). ``writer`` applies the
result. ``refutation`` and ``leave`` handle this member's own state, and ``exclusion`` notices
refutations that have no effect. ``policy`` is the interface to the failure detector.
"""
