"""Tries actors with a real PostgreSQL server: the contract, wrong addresses, TLS, a backup and its restore.

Usage, after `cargo build --bins --examples`: checks.py FOLDER_OF_PROGRAMS
"""

import os
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from cluster import TYPES, Provider, Shop
from server import PASSWORD, USER, Server, program, until, url


def contract(server: Server) -> None:
    server.sql("CREATE DATABASE contract OWNER shop")
    command = ["cargo", "test", "--lib", "--", "--ignored", "postgres_answers_as"]
    variables = os.environ | {"DATABASE_URL": url(server, database="contract")}
    done = subprocess.run(command, env=variables, stdout=subprocess.PIPE, text=True, check=False)
    assert done.returncode == 0 and " 1 passed" in done.stdout, done.stdout
    for columns in ("max(total), count(*) - 1", "2 * sum(mark) FILTER (WHERE key = ''), sum(mark)"):
        totals = server.sql(f"SELECT {columns} FROM nodewright_states GROUP BY actor", "contract")
        pairs = [line.split("|") for line in totals.split()]
        assert all(total == count for total, count in pairs) and any(total != "0" for total, _ in pairs), pairs
    # Otherwise, a row too many could make up for a missing one of the same shipment.
    equal = "SELECT mark FROM nodewright_states WHERE key > '' GROUP BY actor, mark HAVING count(*) > 1"
    assert server.sql(equal, "contract") == ""


def buy(shop: Shop, order: int) -> None:
    path = f"/orders/{order}"
    until(path, lambda: shop.request(0, "PUT", f"{path}?customer=c&item=tea&count=1")[0] == 200)
    until("the booking", lambda: shop.read("/accounts/c") == 450 * order)


def refuses(shop: Shop, cause: str) -> None:
    """A read, a call and the command name the cause, and never the password."""
    said = shop.await_command(1, cause, "actors", "store", "order")
    for method, path in (("GET", "/orders/1"), ("PUT", "/orders/1?customer=c&item=tea&count=1")):

        def names_cause(method: str = method, path: str = path) -> str:
            status, body = shop.request(0, method, path)
            assert status in (0, 503), (status, body)
            return body if cause in body else ""

        said += until(f"{method} names {cause}", names_cause)
    assert PASSWORD not in said and "p%40ss" not in said and "wrong-one" not in said, said


def returned_primary(shop: Shop, former: Server, promoted: Server) -> None:
    """A former primary that still takes writes comes first in the address."""
    shop.stop()
    former.set("synchronous_standby_names", "")
    written = former.sql("SELECT pg_current_wal_lsn()")
    until("the standby", lambda: promoted.sql(f"SELECT pg_last_wal_replay_lsn() >= '{written}'") == "t")
    promoted.promote()
    shop.start(0, url(former, promoted))
    assert shop.read("/orders/1") == "Paid"
    sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'shop'"
    until("the promoted server alone", lambda: promoted.sql(sessions) != "0" and former.sql(sessions) == "0")
    for name in TYPES:
        shop.await_command(0, "go to the database", "actors", "store", name)
    # The log remembers the promotion, also when the node and the promoted server are gone.
    promoted.crash()
    shop.start(0, url(former, promoted))
    for name in TYPES:
        shop.await_command(1, "former primary", "actors", "store", name)
    shop.await_command(0, "go to the database", "actors", "adopt", "stock")
    promoted.start()
    former.crash()
    assert shop.read("/orders/1") == "Paid"


def rival_servers(shop: Shop, server: Server) -> None:
    """A standby that starts as a primary keeps its timeline."""
    copy = Server(server.folder.with_name("copy"), server)
    try:
        server.set("synchronous_standby_names", "")
        copy.crash()
        (copy.folder / "standby.signal").unlink()
        copy.start()
        shop.start(0, url(copy, server))
        shop.await_command(1, "stop the wrong one", "actors", "store", "order")
    finally:
        shop.stop()
        copy.crash()
    # Two ways to one server are no rivals.
    shop.start(0, url(server, server))
    assert shop.read("/orders/1") == "Paid"


def wrong_addresses(shop: Shop, server: Server) -> None:
    server.sql("CREATE SCHEMA other AUTHORIZATION shop")
    for address, cause in (
        (url(server, password="wrong-one"), "password authentication failed"),
        (url(server, database="absent"), "does not exist"),
        (url(server, options="?options=-csearch_path%3Dother"), "lacks the states"),
        (url(server, options="?sslmode=require"), "does not support TLS"),
        (None, "add `Actors::store`"),
    ):
        shop.start(0, address)
        refuses(shop, cause)


def hidden_rows(shop: Shop, server: Server) -> None:
    """A row that a query cannot see is no actor without a state, also for a node with a new folder."""
    table = "ALTER TABLE nodewright_states"
    server.sql("CREATE POLICY few ON nodewright_states USING (key = '')")
    server.sql(f"{table} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    shop.start(0, url(server))
    refuses(shop, "row-level security")
    server.sql(f"{table} DISABLE ROW LEVEL SECURITY; DROP POLICY few ON nodewright_states")
    shop.stop()
    new = Shop(shop.programs, shop.folder.with_name("new"), shop.provider, 1)
    try:
        new.start(0, url(server, options="?options=-csearch_path%3Dabsent"))
        refuses(new, "no schema has been selected")
    finally:
        new.stop()


def cut_restore(shop: Shop, server: Server) -> None:
    """The server takes the end of a dump for the end of the rows."""
    server.sql("CREATE TABLE saved AS SELECT * FROM nodewright_states")
    lost = "actor = 'order' AND key = '1'"

    def restore(rows: str) -> None:
        server.sql(f"TRUNCATE nodewright_states; INSERT INTO nodewright_states SELECT * FROM saved WHERE {rows}")

    restore(f"NOT ({lost})")
    shop.start(0, url(server))
    refuses(shop, "a copy with 0 states of these actors, but the original had 1")
    shop.await_command(1, "the original had 1", "actors", "adopt", "order")
    assert shop.read("/stock/tea") == 999
    shop.await_command(0, "go to the database", "actors", "adopt", "order", "--anyway")
    assert shop.read("/orders/1") is None
    # The dump is older than the adoption.
    restore("true")
    shop.await_command(1, "adopt", "actors", "store", "order")
    shop.await_command(0, "go to the database", "actors", "adopt", "order", "--anyway")
    assert shop.read("/orders/1") == "Paid"
    restore("NOT (actor = 'order' AND key = '')")
    shop.await_command(0, "go to the database", "actors", "adopt", "order", "--anyway")
    assert shop.read("/orders/1") == "Paid"
    server.sql("DROP TABLE saved")


def missing_key(shop: Shop, server: Server) -> None:
    """A restore that ends behind the rows lacks the primary key."""
    server.sql("ALTER TABLE nodewright_states DROP CONSTRAINT nodewright_states_pkey")
    server.sql("UPDATE nodewright_states SET state = state")
    shop.start(0, url(server))
    refuses(shop, "lacks its primary key")
    shop.await_command(3, "lacks its primary key", "actors", "adopt", "order", "--anyway")
    server.sql("ALTER TABLE nodewright_states ADD PRIMARY KEY (actor, key)")
    until("a read", lambda: shop.request(0, "GET", "/orders/1")[0] == 200)


def damaged_row(shop: Shop, server: Server) -> None:
    """Calls that are loaded together with a damaged state succeed."""
    server.sql("INSERT INTO nodewright_states VALUES ('order', '500', '', NULL, pg_current_xact_id()::xid)")
    shop.start(0, url(server))
    assert shop.read("/orders/1") == "Paid"

    def place(order: int) -> tuple[int, str]:
        return shop.request(0, "PUT", f"/orders/{order}?customer=c&item=tea&count=5000")

    until("a host", lambda: place(400)[0] == 200)
    with ThreadPoolExecutor(64) as pool:
        answers = dict(zip(range(468, 532), pool.map(place, range(468, 532)), strict=True))
    status, body = answers.pop(500)
    assert status == 503 and '"500" cannot be loaded' in body, (status, body)
    assert all(status == 200 for status, _ in answers.values()), answers
    until("the warning", lambda: "damaged" in shop.command("status")[1])
    server.sql("DELETE FROM nodewright_states WHERE actor = 'order' AND key = '500'")
    until("the end of the warning", lambda: "damaged" not in shop.command("status")[1])
    assert place(500)[0] == 200


def mixed_restore(shop: Shop, server: Server) -> None:
    """A restore keeps the rows that the aborted restore of an older dump has left."""
    for table in ("older", "newest"):
        shop.start(0, url(server))
        shop.await_command(0, "", "actors", "delete", "order", "400")
        until("the order", lambda: shop.request(0, "PUT", "/orders/400?customer=c&item=tea&count=5000")[0] == 200)
        shop.await_shipped()
        shop.stop()
        server.sql(f"CREATE TABLE {table} AS SELECT * FROM nodewright_states")
    newest = "INSERT INTO nodewright_states SELECT * FROM newest ON CONFLICT DO NOTHING"
    server.sql(
        f"TRUNCATE nodewright_states; INSERT INTO nodewright_states SELECT * FROM older WHERE key = '400'; {newest}"
    )
    shop.start(0, url(server))
    refuses(shop, "from different times")
    shop.stop()
    server.sql(f"TRUNCATE nodewright_states; {newest}; DROP TABLE older, newest")


def restore_into_use(shop: Shop, server: Server) -> None:
    """Such a restore skips the rows that exist, and adds those of deleted actors."""
    shop.start(0, url(server))
    server.run("pg_dump", *server.login(), "--inserts", "--data-only", "-f", "inserts.sql", "shop")
    shop.await_command(0, "", "actors", "delete", "order", "400")
    shop.await_shipped()
    another = "/orders/400?customer=c&item=tea&count=5001"
    for repair in ("delete", "keep"):
        server.run("psql", *server.login(), "-X", "-d", "shop", "-f", "inserts.sql")
        for said in (shop.request(0, "GET", "/orders/400")[1], shop.command("actors", "list", "order")[1]):
            assert 'has written the row of "400"' in said, said
        assert shop.read("/orders/1") == "Paid"
        if repair == "delete":
            shop.await_command(3, 'has written the row of "400"', "actors", "move", "order", "--to", "log")
            shop.await_command(0, "go to the database", "actors", "move", "order", "--to", "postgres")
            server.sql("DELETE FROM nodewright_states WHERE writer IS DISTINCT FROM xmin AND key > ''")
        else:
            shop.await_command(0, "go to the database", "actors", "adopt", "order", "--anyway")
        assert (shop.read("/orders/400") is None) == (repair == "delete") and shop.read("/orders/1") == "Paid"
    # The deleted actor was live. With its old, empty state, it would take another purchase.
    assert until("a host", lambda: {200: "new", 409: "kept"}.get(shop.request(0, "PUT", another)[0])) == "kept"
    shop.stop()


def slow_count(shop: Shop, server: Server) -> None:
    """A trigger makes the count of the copy slower than the server allows."""
    server.sql(
        "CREATE FUNCTION slow() RETURNS trigger AS 'BEGIN PERFORM pg_sleep(60); RETURN NEW; END' LANGUAGE plpgsql;"
        "CREATE TRIGGER slow BEFORE UPDATE ON nodewright_states FOR EACH ROW EXECUTE FUNCTION slow()"
    )
    shop.start(0, url(server, options="?options=-cstatement_timeout%3D300"))
    shop.await_command(1, "raise `statement_timeout`", "actors", "store", "order")
    shop.stop()
    server.sql("DROP FUNCTION slow CASCADE")
    shop.start(0, url(server))
    assert shop.read("/orders/1") == "Paid"


def tls(shop: Shop, server: Server) -> None:
    for name in ("server", "stranger"):
        subject = ["-subj", f"/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1"]
        files = ["-keyout", f"{name}.key", "-out", f"{name}.crt", "-addext", "basicConstraints=critical,CA:false"]
        command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *subject, *files]
        subprocess.run(command, cwd=server.folder, user=USER, capture_output=True, check=True)
    server.set("ssl", "on")
    shop.start(0, url(server, options=f"?sslmode=verify-full&sslrootcert={server.folder}/stranger.crt"))
    refuses(shop, "invalid peer certificate")
    shop.start(0, url(server, options=f"?sslmode=verify-full&sslrootcert={server.folder}/server.crt"))
    assert shop.read("/orders/1") == "Paid"
    assert (
        server.sql("SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid) WHERE usename = 'shop'")
        == "t"
    )


def locked_table(shop: Shop, server: Server) -> None:
    """A query ends at a lock. If only its client gave up, its server process would stay."""
    command = [program("psql"), *server.login(), "-X", "-d", "shop"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as holder:
        print("BEGIN; LOCK nodewright_states;", file=holder.stdin, flush=True)
        until("the server's timeout", lambda: "due to lock timeout" in (server.folder / "server.log").read_text())
    until("a read", lambda: shop.request(0, "GET", "/orders/1")[0] == 200)


def cancelled_wait(shop: Shop, server: Server) -> None:
    """The log keeps a state that no standby has confirmed, although the server reports a commit."""
    waiting = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    server.set("client_min_messages", "error")
    server.set("synchronous_standby_names", "absent")
    until("the setting", lambda: server.sql("SHOW synchronous_standby_names") == "absent")
    # The server's checkpointer passes the setting on to the other processes.
    server.sql("CHECKPOINT")
    until("an order", lambda: shop.request(0, "PUT", "/orders/99?customer=c&item=tea&count=5000")[0] == 200)
    until("its end", lambda: shop.read("/orders/99") == "SoldOut")
    # Without a repetition, the order's two states would need two shipments at most.
    for _ in range(4):
        until("a shipment", lambda: server.sql(f"SELECT bool_or(pg_cancel_backend(pid)) {waiting}") == "t")
        until("its repetition", lambda: server.sql(f"SELECT count(*) {waiting}") != "0")
    assert "holds 0 states" not in shop.command("actors", "store", "order")[1]
    server.set("synchronous_standby_names", "")
    shop.await_shipped()


def backup_and_restore(shop: Shop, server: Server) -> None:
    shop.await_command(0, '"order". No pause lasts', "cluster", "backup", "unpaused.nwc")
    for name in TYPES:
        shop.await_command(0, "The pause lasts", "actors", "pause", name, "--for", "10m")
    buy(shop, 2)
    shop.await_command(0, 'the database of the actors "order". A dump fits', "cluster", "backup", "all.nwc")
    server.run("pg_dump", *server.login(), "-f", "dump.sql", "shop")
    for name in TYPES:
        shop.await_command(0, "", "actors", "pause", name, "--for", "0s")
    buy(shop, 3)
    shop.await_shipped()

    shop.stop()
    shutil.rmtree(shop.folder / "data")
    shop.await_command(0, "Restored", "cluster", "restore", "all.nwc", "--dir", "data/n0", "--name", "n0")
    shop.start(0, url(server))
    refuses(shop, "for another cluster")
    shop.await_command(1, "does not know", "actors", "adopt", "order")
    # The restored log still holds the stock after the second order, while the database has that after the third.
    assert shop.request(0, "GET", "/stock/tea")[0] == 503
    shop.await_command(1, 'overwrite 1 of its rows: ["tea"]', "actors", "adopt", "stock", "--anyway")
    server.sql("CREATE DATABASE restored OWNER shop")
    shop.start(0, url(server, database="restored"))
    # Each statement of a dump is a transaction. The last one with rows is still missing here.
    dump = (server.folder / "dump.sql").read_text()
    last = dump.rindex("\nCOPY ")
    (server.folder / "start.sql").write_text(dump[:last])
    server.run("psql", *server.login(), "-X", "-d", "restored", "-f", "start.sql")
    shop.await_command(1, "older copy", "actors", "adopt", "order")
    server.sql("DROP TABLE nodewright_states; DROP SCHEMA other", "restored")
    server.run("psql", *server.login(), "-X1", "-v", "ON_ERROR_STOP=1", "-d", "restored", "-f", "dump.sql")
    for name in TYPES:
        shop.await_command(0, "go to the database", "actors", "adopt", name)
    found = [shop.read(path) for path in ("/orders/1", "/orders/2", "/orders/3", "/stock/tea", "/accounts/c")]
    assert found == ["Paid", "Paid", None, 998, 900], found


def move_taken_back(shop: Shop, server: Server) -> None:
    """The shipment that empties the table stays open after the order to move back. It must meet no adopted rows."""
    command = [program("psql"), *server.login(), "-X", "-d", "restored"]
    flip_stamp = (
        "UPDATE nodewright_states SET state = set_byte(state, 17, get_byte(state, 17) # 1), "
        "writer = pg_current_xact_id()::xid WHERE actor = 'stock' AND key = ''"
    )
    shop.await_shipped()
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as holder:
        print("BEGIN; SELECT FROM nodewright_states WHERE actor = 'stock' AND key > '' FOR UPDATE;", file=holder.stdin)
        holder.stdin.flush()
        assert any("row" in line for line in holder.stdout)
        shop.await_command(3, "has not reached the database", "actors", "move", "stock", "--to", "log")
        shop.await_command(3, "go to the database", "actors", "move", "stock", "--to", "postgres")
        shop.stop()
        sessions = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
        until("the end of the shipment", lambda: server.sql(sessions) == "0")
    server.sql(flip_stamp, "restored")
    shop.start(0, url(server, database="restored"))
    shop.await_command(1, "another history", "actors", "adopt", "stock", "--anyway")
    server.sql(flip_stamp, "restored")
    shop.await_shipped()
    assert shop.read("/stock/tea") == 998


def move_back(shop: Shop, server: Server) -> None:
    for name in TYPES:
        shop.await_command(0, "are in the log", "actors", "move", name, "--to", "log")
    assert server.sql("SELECT count(*) FROM nodewright_states WHERE key > ''", "restored") == "0"
    server.sql("DROP TABLE nodewright_states", "restored")
    server.run("psql", *server.login(), "-X", "-d", "restored", "-f", "dump.sql")
    for _ in ("with the row that has the empty key", "without it"):
        shop.await_command(1, "give these actors an empty one", "actors", "adopt", "order", "--anyway")
        server.sql("DELETE FROM nodewright_states WHERE key = ''", "restored")
    shop.start(0, None)
    assert shop.read("/orders/1") == "Paid"
    buy(shop, 3)


def main(programs: str) -> None:
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)
        server = Server(folder / "server")
        stack.callback(server.crash)
        contract(server)
        shop = Shop(Path(programs).resolve(), folder / "shop", Provider(), 1)
        stack.callback(shop.stop)
        shop.start(0, None)
        buy(shop, 1)
        again = [shop.request(0, "PUT", f"/orders/01?customer=c&item=tea&count={count}")[0] for count in range(3)]
        assert again == [400, 200, 409] and shop.read("/orders/001") == "Paid", again
        shop.start(0, url(server))
        shop.await_shipped()
        former, server = server, Server(folder / "standby", server)
        stack.callback(server.crash)
        returned_primary(shop, former, server)
        print("ok: returned_primary", flush=True)
        faults = (rival_servers, wrong_addresses, hidden_rows, cut_restore, damaged_row, mixed_restore, slow_count)
        faults += (missing_key, restore_into_use, tls, locked_table, cancelled_wait)
        for check in (*faults, backup_and_restore, move_taken_back, move_back):
            check(shop, server)
            print(f"ok: {check.__name__}", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
