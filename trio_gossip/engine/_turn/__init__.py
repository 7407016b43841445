"""The building blocks of an engine turn: clock, timers, local health, statistics and outbox."""
