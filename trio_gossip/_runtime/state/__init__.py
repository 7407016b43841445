"""The runtime of versioned state: its hold on readiness, its watches and its part of the drain."""
