"""Two members in a program without an event loop."""

from queue import Queue

from trio_gossip import MemberLeft, start_member

with start_member("web", "127.0.0.1:0") as web, web.events() as events:
    seeds = [web.local.address]
    with start_member("worker", "127.0.0.1:0", join=seeds, tags={"role": "worker"}) as worker:

        @worker.answers("shorten", limit=4)  # runs in up to four threads at once
        def shorten(question):
            return question.payload[:6]

        web.within(5).wait_member("worker")  # raises TimeoutError after five seconds
        print(web.ask_any("role=worker", "shorten", b"gossiping", timeout=5))
        with web.ask_all("role=worker", "shorten", b"membership", timeout=5) as replies:
            for name, response in replies:
                print(name, response)

        reports = Queue()
        worker.add_every("report", 1, reports.put, "report written", timeout=10)  # runs in a thread
        print(reports.get())

    for event in events:
        if isinstance(event, MemberLeft):
            print(event.member.name, "left")
            break
