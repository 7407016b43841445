"""Run checks on the real platforms: python -m tests.platforms [NAME...].

The deployment recipes run on Docker and Kubernetes, and the README's two commands on gVisor.
The exit code is 0 if all checks pass, 1 if one fails, and 77 if this machine cannot run them.
"""

import fcntl
import os
import shutil
import signal
import subprocess
import sys

from tests.platforms import images, machine, on_compose, on_gvisor, on_kubernetes, with_quorum
from tests.platforms.shell import CACHE, ROOT, MissingError, WrongError, say

KUBERNETES = "kubernetes-" + os.environ.get("PLATFORMS_KUBERNETES", "1.34")
STEPS = {
    "images": (images.build, ["docker", "rootfs"]),
    "compose": (on_compose.play, []),
    "kubernetes": (on_kubernetes.play, [KUBERNETES, "monitoring"]),
    "quorum": (with_quorum.play, [KUBERNETES]),
}
"""The steps that run in a private machine, each with the parts that it needs from ``fetch.sh``."""
NAMES = (*STEPS, "gvisor")
TOOLS = ("apt-get", "dpkg", "git", "unshare")
RECIPE_TOOLS = ("ip", "micromamba", "openssl", "perl")


def require(tools):
    """Raise ``MissingError`` with all that this machine lacks."""
    missing = [f"the program {tool}" for tool in tools if not shutil.which(tool)]
    if os.geteuid():
        missing.append("root")
    elif shutil.which("unshare") and subprocess.run([*machine.UNSHARE, "true"]).returncode:
        missing.append("the right to create namespaces")
    if missing:
        raise MissingError(", ".join(missing))


def fetch(parts):
    if subprocess.run([ROOT / "tests/platforms/fetch.sh", CACHE, *parts]).returncode:
        raise MissingError("packages of Debian (apt-get update) or conda-forge")


def run_recipes(names):
    """Build the images, run each step in a machine of its own, and return the exit code."""
    names = list(dict.fromkeys(["images", *names]))
    fetch(part for name in names for part in STEPS[name][1])
    try:
        images.fetch_wheels()
    except subprocess.CalledProcessError:
        raise MissingError("packages of pip") from None
    for name in names:
        say("-----", name)
        command = [sys.executable, "-Bm", "tests.platforms", name]
        if code := machine.run(command, [CACHE / KUBERNETES / "bin"]):
            return code
    return 0


def run_steps(names):
    recipes = [name for name in names if name in STEPS]
    require(TOOLS + RECIPE_TOOLS if recipes else TOOLS)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the machine is removed
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if recipes:
            code = run_recipes(recipes)
            if code != 0:
                return code
        if "gvisor" in names:  # a sandbox needs neither the images nor a private machine
            fetch(["gvisor"])
            say("-----", "gvisor")
            on_gvisor.play()
    return 0


def main(names):
    if not set(names) <= set(NAMES):
        return f"choose from: {', '.join(NAMES)}"
    try:
        # Only the child of a new namespace's first process may change mounts and addresses.
        if "PLATFORMS_WORK" not in os.environ or os.getppid() != 1:
            return run_steps(names or NAMES)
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
