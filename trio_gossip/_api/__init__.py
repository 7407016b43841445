"""The objects that applications call, which check arguments and pass them to the runtime."""
