"""The objects that applications call. They check arguments and call the runtime."""
