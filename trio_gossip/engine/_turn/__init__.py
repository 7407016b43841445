"""The tools of one engine turn: clock, timers, local health, statistics and the outbox."""
