"""A worker without an event loop: it follows the others, answers questions, asks, and has a job."""

import threading

from trio_gossip import BlockingCluster, Question, start_member


def follow(cluster: BlockingCluster) -> None:
    for event in cluster.events():  # it ends with the cluster
        print(type(event).__name__)


def write_report() -> str:
    return "written"


with start_member("worker-1", join=["10.0.0.2"], tags={"role": "worker"}) as cluster:
    threading.Thread(target=follow, args=[cluster]).start()

    @cluster.answers("shorten", limit=4)  # in four threads at most
    def shorten(question: Question) -> bytes:
        return question.payload[:5]

    print(cluster.ask("worker-1", "shorten", b"a long text"))
    print(cluster.ask_any("role=worker", "shorten", b"for the least busy"))
    with cluster.ask_all("role=worker", "shorten", b"for all of them") as replies:
        for member, answer in replies:
            print(member, answer)

    print(cluster.owners("report", tag="role=worker")[0].name, "writes the report")
    print(cluster.run_while_owner("report", write_report, tag="role=worker"))  # it waits for that
