"""Conversations by stream: their places, their patience, their end."""
