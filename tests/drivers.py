"""The one way in which tests reach the inside of a member."""


def driver_of(member):
    """Return the driver of a member, or of the member behind a proxy for asyncio or threads."""
    return getattr(member, "_inside", member)._driver
