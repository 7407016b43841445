"""Inspection of the simulator's pipes, to find leaked streams."""


def open_streams(simulation, process) -> int:
    """Count the open streams of a process, excluding idle streams that the host watches."""
    ends = simulation._runtime.pipes._ends.get(process, {})
    return sum(not end.watched for end in ends.values())
