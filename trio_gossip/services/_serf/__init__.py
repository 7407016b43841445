"""Serf on memberlist's wire: intents, events, questions and keys, as its agents in Go know them."""
