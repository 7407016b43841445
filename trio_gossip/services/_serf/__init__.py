"""Serf's protocol on memberlist's wire: intents, user events, queries and keys."""
