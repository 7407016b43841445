"""A DNS server for tests. The arguments are its own IPv4 address, and then NAME=ADDRESS pairs."""

import socket
import struct
import sys

HEADER = struct.Struct("!HHHHHH")
TYPE_A = 1
ANSWER, NO_SUCH_NAME = 0x8580, 0x8583
"""The flags of an authoritative response."""


def respond(query, addresses):
    labels = []
    at = HEADER.size
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode())
        at += 1 + length
    (kind,) = struct.unpack_from("!H", query, at + 1)
    question = query[HEADER.size : at + 5]

    address = addresses.get(".".join(labels))
    records = []
    if address is not None and kind == TYPE_A:
        name_of_question = 0xC000 | HEADER.size
        start = struct.pack("!HHHIH", name_of_question, TYPE_A, 1, 0, 4)
        records.append(start + socket.inet_aton(address))
    flags = NO_SUCH_NAME if address is None else ANSWER
    header = HEADER.pack(HEADER.unpack_from(query)[0], flags, 1, len(records), 0, 0)
    return b"".join([header, question, *records])


def main(own_address, *pairs):
    addresses = dict(pair.split("=") for pair in pairs)
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((own_address, 53))
        print("listening", flush=True)
        while True:
            query, client = server.recvfrom(512)
            server.sendto(respond(query, addresses), client)


if __name__ == "__main__":
    main(*sys.argv[1:])
