"""The failure detector: probes, suspicions, and the decision that a member has failed.

The default ("evidence") detector extends SWIM and Lifeguard. ``scheduler`` chooses probe targets,
``probe_round`` runs each probe, and ``tracker``, ``suspicion`` and ``reprobe`` take a suspect to
recovery or failure. ``lifelines`` and ``fast_probe`` detect a crash without waiting for a timeout.
``survivor`` recognises that all other processes have ended, so that nobody can confirm a suspicion.
``absences`` tells whose verdicts may come from the far side of a partition.
``lifeguard`` replaces all of these with memberlist's rules. ``responder`` (acks and ping-reqs) and
``reachability`` (a self-check) work with both detectors.

A detector changes the membership table only through ``_claims``.
``docs/internals/probes_and_suspicions.md`` describes the protocol.
"""
