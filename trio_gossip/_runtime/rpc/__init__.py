"""Questions and answers: calls multiplexed over one stream for each peer."""
