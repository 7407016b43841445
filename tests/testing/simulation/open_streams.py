"""A look into the simulator's pipes, to find streams that were never closed."""


def open_streams(simulation, process) -> int:
    """Count the streams that a process has open, without idle ones that hosts look after."""
    ends = simulation._runtime.pipes._ends.get(process, {})
    return sum(not end.watched for end in ends.values())
