"""Runs real S3 clients against the front, without and with TLS, while one node after the other is killed.

Usage: clients.py PROGRAM [CLIENT..]     rclone and restic must be on the PATH
"""

import os
import random
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from rig import MIB, Ring, client, run

# The time between two kills, and for which a node stays down, in seconds.
KILL_PAUSE = 4


def variables(ring: Ring, url: str) -> dict[str, str]:
    own = {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": ring.key[0], "AWS_SECRET_ACCESS_KEY": ring.key[1]}
    own |= {"AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}
    return own | {"PATH": os.environ["PATH"], "HOME": str(ring.folder), "SSL_CERT_FILE": str(ring.certificate)}


def contents(folder: Path) -> dict[Path, bytes]:
    return {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def make_tree(folder: Path) -> Path:
    tree = folder / "tree"
    for number in range(24):
        path = tree / f"folder {number % 3}" / f"ä+{number}&.txt"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(random.randbytes(number * 997))
    (tree / "large").write_bytes(random.randbytes(11 * MIB))
    return tree


def use_rclone(ring: Ring, url: str, bucket: str, folder: Path) -> None:
    tree, remote = make_tree(folder), f":s3,provider=Other,env_auth,endpoint='{url}':{bucket}"

    def rclone(*words: str | Path) -> str:
        return run("rclone", *words, "--s3-upload-cutoff=6M", env=variables(ring, url))

    rclone("sync", tree, remote)
    (tree / "folder 0/ä+3&.txt").rename(tree / "renamed")
    os.utime(tree / "large", (1e9, 1e9))
    rclone("sync", tree, remote, "--track-renames")
    rclone("check", tree, remote)
    rclone("check", tree, remote, "--download")
    ring.ring("pull", "-r", f"s3/{bucket}", "--output", folder / "pulled", "--preserve")
    assert contents(folder / "pulled") == contents(tree)
    assert (folder / "pulled/large").stat().st_mtime == 1e9
    rclone("purge", remote)


def use_restic(ring: Ring, url: str, bucket: str, folder: Path) -> None:
    tree, own = make_tree(folder), {"RESTIC_REPOSITORY": f"s3:{url}/{bucket}", "RESTIC_PASSWORD": "password"}

    def restic(*words: str | Path) -> str:
        return run("restic", "--no-cache", *words, env=variables(ring, url) | own, cwd=tree)

    restic("init")
    restic("backup", ".")
    (tree / "large").write_bytes(random.randbytes(MIB))
    restic("backup", ".")
    restic("forget", "--keep-last", "1")
    restic("prune")
    restic("check", "--read-data")
    restic("restore", "latest", "--target", folder / "restored")
    assert contents(folder / "restored") == contents(tree)


def use_aws(ring: Ring, url: str, bucket: str, folder: Path) -> None:
    tree, own = make_tree(folder), {"AWS_CA_BUNDLE": str(ring.certificate), "AWS_MAX_ATTEMPTS": "10"}

    def aws(*words: str | Path) -> str:
        return run(sys.executable, "-m", "awscli", "s3", *words, env=variables(ring, url) | own)

    aws("sync", tree, f"s3://{bucket}/first")
    aws("mv", "--recursive", f"s3://{bucket}/first", f"s3://{bucket}/second")
    aws("sync", f"s3://{bucket}/second", folder / "fetched")
    assert contents(folder / "fetched") == contents(tree)
    aws("rb", "--force", f"s3://{bucket}")


def use_duckdb(ring: Ring, url: str, bucket: str, folder: Path) -> None:
    import duckdb
    import duckdb_extension_httpfs

    database = duckdb.connect(config={"extension_directory": str(folder)})
    extension = next(Path(duckdb_extension_httpfs.__path__[0]).rglob("httpfs.duckdb_extension"))
    scheme, address = url.split("://")
    database.execute(f"""
        LOAD '{extension}'; SET ca_cert_file = '{ring.certificate}'; SET http_retries = 8;
        CREATE SECRET (TYPE s3, KEY_ID '{ring.key[0]}', SECRET '{ring.key[1]}', ENDPOINT '{address}',
            URL_STYLE 'path', USE_SSL {scheme == "https"});
        CREATE TABLE rows AS SELECT range AS n, range % 3 AS part, md5(range::TEXT) AS text FROM range(400000);
        COPY rows TO 's3://{bucket}/rows' (FORMAT parquet, PARTITION_BY part, ROW_GROUP_SIZE 20000)""")
    query = "SELECT count(*), sum(n), max(text) FROM {} WHERE n % 7 = 0 AND n > 100000"
    stored = database.execute(query.format(f"'s3://{bucket}/rows/*/*.parquet'")).fetchall()
    assert stored == database.execute(query.format("rows")).fetchall()


def use_object_store(ring: Ring, url: str, bucket: str, folder: Path) -> None:
    from obstore.exceptions import AlreadyExistsError, PreconditionError
    from obstore.store import S3Store

    os.environ["SSL_CERT_FILE"] = str(ring.certificate)
    keys = {"access_key_id": ring.key[0], "secret_access_key": ring.key[1]}
    store = S3Store(bucket, endpoint=url, client_options={"allow_http": True}, **keys)
    large = random.randbytes(11 * MIB)
    store.put("a b/large", large, use_multipart=True)
    store.rename("a b/large", "c+d/large")
    assert store.get("c+d/large").bytes() == large
    assert store.get_ranges("c+d/large", starts=[1, 9 * MIB], lengths=[5, 5]) == [large[1:6], large[9 * MIB :][:5]]
    store.put("lock", b"1")
    for mode, error in (("create", AlreadyExistsError), ({"e_tag": '"other"'}, PreconditionError)):
        try:
            store.put("lock", b"2", mode=mode)
            raise AssertionError(f"{mode} has replaced the object")
        except error:
            assert store.get("lock").bytes() == b"1"
    assert [row["path"] for row in store.list(offset="c+d/large").collect()] == ["lock"]
    store.delete(["lock", "c+d/large"])
    assert not store.list().collect()


@contextmanager
def killing(ring: Ring) -> Iterator[list[int]]:
    """Kills a node at once, and then the next one each time that the ring is whole again."""
    done, killed = threading.Event(), []

    def kill() -> None:
        while not killed or not done.wait(KILL_PAUSE):
            killed.append(random.randrange(len(ring.nodes)))
            ring.kill(killed[-1])
            done.wait(KILL_PAUSE)
            ring.start(killed[-1])

    killer = threading.Thread(target=kill)
    killer.start()
    try:
        yield killed
    finally:
        done.set()
        killer.join()


def main() -> None:
    random.seed(1)
    uses = {name.removeprefix("use_"): use for name, use in globals().items() if name.startswith("use_")}
    with tempfile.TemporaryDirectory() as folder, Ring(Path(sys.argv[1]).resolve(), Path(folder)) as ring:
        for name in sys.argv[2:] or uses:
            for url in (ring.url, ring.tls_url):
                bucket = f"{name.replace('_', '-')}-{url.split(':')[0]}"
                client(url, ring.key, ring.certificate).create_bucket(Bucket=bucket)
                (ring.folder / bucket).mkdir()
                with killing(ring) as killed:
                    uses[name](ring, url, bucket, ring.folder / bucket)
                print(f"ok: {bucket}, with {len(killed)} kills", flush=True)


if __name__ == "__main__":
    main()
