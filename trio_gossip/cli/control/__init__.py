"""The client side of the control socket, and the commands that use it.

A command takes its common options from ``options``, sends its requests through ``client``, and
prints the responses through ``output``.
"""
