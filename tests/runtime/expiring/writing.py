"""Writes to an expiring map, and the keys that a member holds."""

from __future__ import annotations


def keys(member):
    return member.expiring("keys", ttl=3600)


async def write(member, key, **options):
    keys(member).set(key, b"v")
    return await keys(member).flush(**options)
