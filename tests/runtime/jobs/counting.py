"""Reading the counters of jobs."""


def counted(name, *members):
    return sum(each.statistics().engine.counters.get(name, 0) for each in members)
