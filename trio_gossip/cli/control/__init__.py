"""The client side of the control socket, and the commands that use it."""
