"""Places orders at the shop on three processes, while nodes are killed and paused. Money and stock must add up.

Usage: orders.py FOLDER_OF_PROGRAMS log|postgres [ORDERS [SEED]]

With `postgres`, the states begin in the log and move both ways. The server restarts, and then falls silent for good,
while its synchronous standby takes over.
"""

import itertools
import random
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from cluster import TYPES, Provider, Shop
from server import Server, until, url

CLIENTS = 8
CUSTOMERS = 200
FIRST_STOCK = 1000
PRICE_CENTS = 450


class Run:
    def __init__(self, shop: Shop, orders: int, seed: int) -> None:
        self.shop, self.random, self.database = shop, random.Random(seed), None
        # Some items sell out.
        self.items = max(orders // 600, 1)
        self.orders = [(order % CUSTOMERS, order % self.items, 1 + order % 3) for order in range(orders)]

    def place(self, order: int) -> None:
        customer, item, count = self.orders[order]
        path, nodes = f"/orders/{order}?customer=c{customer}&item=i{item}&count={count}", itertools.count(order)
        until(path, lambda: self.shop.request(next(nodes) % 3, "PUT", path)[0] == 200)

    def kill(self) -> None:
        node = self.random.randrange(3)
        self.shop.kill(node)
        time.sleep(self.random.uniform(0, 2))
        self.shop.start(node, self.database)

    def kill_all(self) -> None:
        self.shop.stop()
        for node in range(3):
            self.shop.start(node, self.database)

    def pause(self) -> None:
        process = self.shop.processes[self.random.randrange(3)]
        process.send_signal(signal.SIGSTOP)
        time.sleep(self.random.choice((1, 7)))
        process.send_signal(signal.SIGCONT)

    def under_load(self, faults: list[Callable[[], None]]) -> None:
        """Each fault gets an equal share of the orders."""
        with ThreadPoolExecutor(CLIENTS) as clients:
            for number, fault in enumerate(faults):
                placed = [clients.submit(self.place, it) for it in range(number, len(self.orders), len(faults))]
                placed[len(placed) // 4].result()
                fault()
                for order in placed:
                    order.result()

    def judge(self) -> None:
        def end(order: int) -> object:
            return until(f"order {order}", lambda: (state := self.shop.read(f"/orders/{order}")) != "Open" and [state])[
                0
            ]

        with ThreadPoolExecutor(CLIENTS) as clients:
            ends = list(clients.map(end, range(len(self.orders))))
        sold, spent, keys = Counter(), Counter(), self.shop.provider.keys
        for order, ((customer, item, count), state) in enumerate(zip(self.orders, ends, strict=True)):
            assert state in ("SoldOut", "Declined" if order % 10 == 9 else "Paid"), (order, state)
            assert len(keys.get(order, ())) == (state != "SoldOut"), (order, state, keys.get(order))
            if state == "Paid":
                sold[f"/stock/i{item}"] += count
                spent[f"/accounts/c{customer}"] += count * PRICE_CENTS
        assert len(set().union(*keys.values())) == len(keys), "two orders share a key"
        for path, value in ({path: FIRST_STOCK - count for path, count in sold.items()} | spent).items():
            until(f"{path} is {value}", lambda path=path, value=value: self.shop.read(path) == value)
        for name in TYPES:
            self.shop.await_command(0, "No message is parked", "actors", "parked", name)
        print(f"{dict(Counter(ends))}; {self.shop.provider.requests} requests to the provider with {len(keys)} keys")


def database_faults(run: Run, primary: Server, standby: Server) -> list[Callable[[], None]]:
    def deploy() -> None:
        run.database = url(primary, standby)
        for node in range(3):
            run.shop.start(node, run.database)
            time.sleep(2)
        run.kill()
        for name in TYPES:
            run.shop.await_command(0, "go to the database", "actors", "store", name)

    def restart() -> None:
        primary.crash()
        time.sleep(3)
        primary.start()

    def move(place: str, text: str) -> None:
        with ThreadPoolExecutor(len(TYPES)) as commands:
            moves = [
                commands.submit(run.shop.await_command, 0, text, "actors", "move", it, "--to", place) for it in TYPES
            ]
            time.sleep(run.random.uniform(0, 0.5))
            run.kill()
            for done in moves:
                done.result()

    def fail_over() -> None:
        primary.send(signal.SIGSTOP)
        standby.promote()

    return [deploy, restart, lambda: move("log", "are in the log"), lambda: move("postgres", "go to the"), fail_over]


def main(programs: str, store: str, orders: str = "10000", seed: str = "1") -> None:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)
        run = Run(Shop(Path(programs).resolve(), folder / "shop", Provider(), 3), int(orders), int(seed))
        stack.callback(run.shop.stop)
        faults = [run.kill, run.pause, run.kill, run.kill_all, run.pause, run.kill]
        if store == "postgres":
            primary = Server(folder / "primary")
            stack.callback(primary.crash)
            standby = Server(folder / "standby", primary)
            stack.callback(standby.crash)
            faults = [*itertools.chain(*zip(faults, database_faults(run, primary, standby), strict=False)), run.kill]
        run.kill_all()
        run.under_load(faults)
        run.judge()
        if store == "postgres":
            run.shop.await_shipped()
            stored = standby.sql("SELECT count(*) FROM nodewright_states WHERE actor = 'order' AND key > ''")
            assert stored == orders, stored


if __name__ == "__main__":
    main(*sys.argv[1:])
