"""The API for threads and asyncio: proxies to a member that runs under trio in its own thread."""
