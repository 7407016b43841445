"""A network namespace for each worker of a parallel test run.

Survivors keep sending to the port of a member that a test has killed. If the kernel gives that port
to a member of another worker's test, the two clusters merge.
"""

import ctypes
import os
import shutil
import subprocess

CLONE_NEWNET = 0x40000000

# An ordinary host with one interface, on a link that leads nowhere. The rule makes lookups fail at
# once, where they would otherwise wait for a name server.
SETUP = b"""\
link set lo up
link add eth0 type veth peer name nowhere
link set eth0 addrgenmode none
link set nowhere addrgenmode none
address add 192.0.2.2/24 dev eth0
address add fe80::2/64 dev eth0 nodad
link set nowhere up
link set eth0 up
route add default via 192.0.2.1
rule add dport 53 unreachable
"""
CONFIGURE = ["ip", "-batch", "-"]


def can_have_own_network():
    """Try the whole setup in another process, since a failure would leave this one offline."""
    if shutil.which("unshare") is None:
        return False
    command = ["unshare", "--net", *CONFIGURE]
    return subprocess.run(command, input=SETUP, capture_output=True, check=False).returncode == 0


def enter_own_network():
    """Move this thread, and the threads and processes that it starts, to a new namespace."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    subprocess.run(CONFIGURE, input=SETUP, check=True)
