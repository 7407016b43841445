"""Run the deployment recipes on the real platforms: python -m tests.platforms [NAME...].

The exit code is 0 if all checks pass, 1 if one fails, and 77 if this machine cannot run them.
"""

import fcntl
import os
import shutil
import signal
import subprocess
import sys

from tests.platforms import images, machine, on_compose, on_kubernetes, with_quorum
from tests.platforms.shell import CACHE, ROOT, MissingError, WrongError, say

KUBERNETES = "kubernetes-" + os.environ.get("PLATFORMS_KUBERNETES", "1.34")
STEPS = {
    "images": (images.build, ["docker", "rootfs"]),
    "compose": (on_compose.play, []),
    "kubernetes": (on_kubernetes.play, [KUBERNETES, "monitoring"]),
    "quorum": (with_quorum.play, [KUBERNETES]),
}
TOOLS = ("apt-get", "dpkg", "git", "ip", "micromamba", "openssl", "perl", "unshare")


def find_missing():
    """Return what this machine lacks."""
    missing = [f"the program {tool}" for tool in TOOLS if not shutil.which(tool)]
    if os.geteuid():
        missing.append("root")
    elif shutil.which("unshare") and subprocess.run([*machine.UNSHARE, "true"]).returncode:
        missing.append("the right to create namespaces")
    return missing


def run_steps(names):
    if missing := find_missing():
        raise MissingError(", ".join(missing))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the machine is removed
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            parts = [part for name in names for part in STEPS[name][1]]
            subprocess.run([ROOT / "tests/platforms/fetch.sh", CACHE, *parts], check=True)
            images.fetch_wheels()
        except subprocess.CalledProcessError:
            raise MissingError(
                "packages of Debian 12 (apt-get update), conda-forge or pip"
            ) from None
        for name in names:
            say("-----", name)
            command = [sys.executable, "-Bm", "tests.platforms", name]
            if code := machine.run(command, [CACHE / KUBERNETES / "bin"]):
                return code
    return 0


def main(names):
    if not STEPS.keys() >= set(names):
        return f"choose from: {', '.join(STEPS)}"
    try:
        # Only the child of a new namespace's first process may change mounts and addresses.
        if "PLATFORMS_WORK" not in os.environ or os.getppid() != 1:
            return run_steps(list(dict.fromkeys(["images", *(names or STEPS)])))
        machine.furnish()
        STEPS[names[0]][0]()
    except MissingError as error:
        say("SKIP", f"missing on this machine: {error}")
        return 77
    except WrongError as error:
        say("WRONG", error)
        return 1
    return 0


sys.exit(main(sys.argv[1:]))
