"""Member addresses: the ``Address`` type, and the parser for ``host:port`` strings."""

from __future__ import annotations

import ipaddress
import re
from functools import lru_cache
from typing import Final, NamedTuple

from trio_gossip._util.exports import exported_from
from trio_gossip._util.quoting import quoted

PORT_DEFAULT = 7946
"""The default port, which is also that of memberlist and Serf."""

HOST_BYTES_MAX = 255
"""Maximum length of a host name, as in DNS (RFC 1035). A message with a longer host is dropped."""

ADDRESSES_KEPT: Final = 4096
"""Size of the caches of parsed and encoded addresses, which all engines of a process share. Beyond
it, the least recently used address is evicted and computed again when needed.
"""


@exported_from("trio_gossip")
class Address(NamedTuple):
    """A host and a port.

    It is a tuple, so hashing and comparison are fast, and socket calls accept it directly. ``host``
    is an IP address in canonical form. On transports that use names instead, such as the in-memory
    network, it is any string without a colon.
    """

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @property
    def is_wildcard(self) -> bool:
        """Return whether the host is ``0.0.0.0`` or ``::``, which can be bound but not
        advertised.
        """
        return self.host in ("0.0.0.0", "::", "")  # noqa: S104 - recognised, not bound


@lru_cache(maxsize=ADDRESSES_KEPT)
def canonical_host(host: str) -> str:
    """Return the canonical form of an IP address, in which members compare addresses.

    An IPv4-mapped IPv6 address (``::ffff:10.0.0.1``) becomes plain IPv4, because memberlist
    compares raw bytes and would report a conflict between the two forms of one address. A host that
    is not an IP address is returned unchanged.
    """
    try:
        parsed = ipaddress.ip_address(host)
    except ValueError:
        return host
    if isinstance(parsed, ipaddress.IPv6Address) and parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    return str(parsed)


def parse_address(text: str, *, default_port: int = PORT_DEFAULT) -> Address:
    """Parse ``host``, ``host:port``, ``[ipv6]:port`` or a bare IPv6 address.

    Raises:
        ValueError: ``text`` is not a valid address. The one-line message says why.
        TypeError: ``text`` is not a string.
    """
    if not isinstance(text, str):  # pyright: ignore[reportUnnecessaryIsInstance] - untyped code
        raise TypeError(f"an address must be a string like 'HOST:PORT', not {quoted(text)}")
    host, port_text = _split(text)
    if not host:
        raise ValueError(f"{quoted(text)} has no host; write HOST:PORT")
    if any(character.isspace() or not character.isprintable() for character in host):
        raise ValueError(f"{quoted(text)} has a blank or unprintable character in the host")
    if len(host.encode("utf-8")) > HOST_BYTES_MAX:
        raise ValueError(f"the host in {text[:40]!r}... is longer than {HOST_BYTES_MAX} bytes")
    if host.isdecimal():  # probably a port, but a resolver would read it as an IPv4 address
        raise ValueError(f"{quoted(text)} has a number for a host; write HOST:PORT")
    if port_text is None:
        port = default_port
    # int() alone would accept signs, blanks, underscores and the digits of other scripts. Leading
    # zeros do not count towards the five digits.
    elif not re.fullmatch(r"0*[0-9]{1,5}", port_text) or int(port_text) > 65535:
        raise ValueError(f"{quoted(text)} has no valid port; it is a number from 0 to 65535")
    else:
        port = int(port_text)
    return Address(canonical_host(host), port)


def split_seeds(text: str) -> list[str]:
    """Split a string of several seeds, such as ``a, b:80`` or ``['a', 'b']``, and strip quotes."""
    words = map(_without_list_brackets, re.findall(r"[^\s,;\"']+", text))
    return [word for word in words if word] or [""]


def _without_list_brackets(word: str) -> str:
    """Strip the brackets that enclose a list, but not those of an IPv6 address."""
    if word.count(":") < 2:
        is_address = re.fullmatch(r"\[[0-9.]+\]:.*", word)
        return word if is_address else word.removeprefix("[").removesuffix("]")
    word = word.removeprefix("[") if word.startswith("[[") else word
    return word.removesuffix("]") if word.count("]") > 1 else word


def _split(text: str) -> tuple[str, str | None]:
    """Split an address into its host and the text of its port, which is None if there is none."""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        has_bad_suffix = rest != "" and not rest.startswith(":")
        if not bracket or has_bad_suffix or not is_ip(host):
            raise ValueError(
                f"{quoted(text)} is not an address; write an IPv6 address as [HOST]:PORT"
            )
        return host, rest[1:] if rest else None
    if text.count(":") > 1:
        # Without brackets, a port could not be told from the last group of an IPv6 address.
        if not is_ip(text):
            raise ValueError(f"{quoted(text)} is not an address; write HOST:PORT or [IPV6]:PORT")
        return text, None
    host, colon, port = text.partition(":")
    return host, port if colon else None


def is_ip(host: str) -> bool:
    """Return whether ``host`` is an IP address rather than a name."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    # ipaddress allows any text as a scope id, but one with "]" could not be parsed back.
    return "]" not in host
