from dataclasses import dataclass

from trio_gossip import Call, start_member


@dataclass
class Order:
    count: int


DOUBLE = Call("double", Order, Order)

with start_member("a", "127.0.0.1:0") as cluster:

    @cluster.answers(DOUBLE)
    def double(order: Order) -> Order:
        return Order(2 * order.count)

    print(cluster.ask("a", DOUBLE, Order(3), timeout=5))
