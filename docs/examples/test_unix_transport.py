"""Check the transport over Unix sockets, bare and with a keyring."""

import tempfile

import pytest
from unix_transport import open_unix_transport

from trio_gossip import Key, Keyring
from trio_gossip.testing import TransportContract
from trio_gossip_transports import EncryptedTransport

KEY = Key.generate()


class TestUnix(TransportContract):
    every_name_is_an_address = True  # resolve() knows no unknown hosts

    @pytest.fixture(autouse=True)
    def make_folder(self):
        # A socket's path is limited to about 100 bytes, which tmp_path and TMPDIR can exceed.
        with tempfile.TemporaryDirectory(dir="/tmp") as self.folder:
            yield

    async def open_transport(self, name):
        return await open_unix_transport(f"{self.folder}/{name}")


class TestUnixWithKeyring(TestUnix):
    async def open_transport(self, name):
        return EncryptedTransport(await super().open_transport(name), Keyring([KEY]))
