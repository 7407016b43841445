"""A cluster for threads and for asyncio: proxies to a trio run in a thread of its own."""
