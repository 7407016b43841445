"""The control socket of an agent, and the commands that use it."""
