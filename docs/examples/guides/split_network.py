from trio_gossip import UnconfirmedError
from trio_gossip.testing import GossipNetwork

HOSTS = ["web-1", "web-2", "web-3"]
network = GossipNetwork()  # a simulated network, in virtual time


def check_token(member):
    if not member.is_ready:
        return "is not ready"
    is_revoked = member.expiring("revoked", ttl=3600).get_json("stolen", default=False)
    return "rejects the token" if is_revoked else "accepts the token"


def report(title, members):
    print(title)
    for member in members:
        print(" ", member.local.name, check_token(member))


async def main():
    async with network.clusters(*HOSTS, quorum=HOSTS) as members:
        web_1, _, web_3 = members
        await network.run_for(5)
        report("At first:", members)

        with network.partition(["web-1", "web-2"], ["web-3"]):
            web_1.expiring("revoked", ttl=3600).set_json("stolen", True)
            await web_1.confirm()  # this waits until web-3 is declared failed
            report("With web-3 cut off, once web-1 has revoked the token:", members)
            web_3.expiring("revoked", ttl=3600).set_json("leaked", True)
            try:
                await web_3.confirm()
            except UnconfirmedError:
                print("  web-3 cannot confirm a write")

        await web_3.wait_ready()
        report("After the network has healed:", members)


network.run(main)
