"""Small clusters of engines in virtual time."""

from tests.engine.bench import CODEC
from trio_gossip._model.addresses import Address
from trio_gossip.testing import Simulation

STRANGER = Address("h-stranger", 9)


def cluster(*names, seed=1, faults=None, **changes):
    """Return a converged cluster. ``changes`` override settings of the LAN profile."""
    world = Simulation(seed, **(faults or {}))
    for name in names:
        world.start(name, **changes)
        if name != names[0]:
            world.join(name, names[0])
    assert world.run_until(world.agree, 30.0), "the cluster never formed"
    return world


def states(world, subject):
    """Return the set of states in which the other members see ``subject``."""
    found = set()
    for name, process in world.processes.items():
        if name != subject:
            member = process.engine.member(subject)
            found.add("unknown" if member is None else member.state.value)
    return found


def active(world, name):
    """Return the names of the members that ``name`` considers active."""
    return world.processes[name].active_names()


def split(world, *side):
    """Cut every link between ``side`` and the others."""
    for one in side:
        for other in sorted(set(world.processes) - set(side)):
            world.links.cut([(one, other), (other, one)])


def forge(world, name, *messages, source=STRANGER):
    """Deliver a packet with ``messages`` to member ``name``, from any ``source`` address."""
    data = CODEC.pack([CODEC.encode(message) for message in messages])
    world.inject(name, data, source)
