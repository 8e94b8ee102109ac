"""Counts stale pages in Varnish during 10,000 writes, while a purger is killed and the primary's region is lost.

The application reads from the late standby, and one row in a hundred takes a second to render. Each page is requested
just after its first purge, which caches the old row again, and is judged `BOUND` seconds after the standby showed the new.
"""

import math
import os
import signal
import socket
import threading
import time
from collections.abc import Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import takewhile
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

import names
import psycopg2
from cluster import HOSTS, NODES, Cluster, connect, tls
from lab import ROOT, TOKEN, Process, curl, note, run, start, until, until_logged, write
from psycopg2.extensions import cursor

WRITES = 10_000
WRITES_PER_SECOND = 180
# A row is judged long before it is written again.
ROWS = 2500
BOUND = 4
VARNISH = "http://127.0.0.1:6081/"
PRIMARY = "primary.orders.geo.shop.example"


class Session:
    """Repeats a statement until it succeeds."""

    def __init__(self, hosts: list[str], role: str) -> None:
        self.target = (hosts, role)
        self.cursor: cursor | None = None
        self.lock = threading.Lock()

    def column(self, sql: str) -> list[int]:
        deadline = time.monotonic() + 30
        with self.lock:
            while True:
                try:
                    self.cursor = self.cursor or connect(*self.target)
                    self.cursor.execute(sql)
                    return [row[0] for row in self.cursor]
                except psycopg2.Error:
                    assert time.monotonic() < deadline
                    self.cursor = None
                    time.sleep(0.05)


primary = Session(HOSTS, "primary")
standby = Session(HOSTS[-1:], "standby")
visitor = threading.local()


def read_head(lines: Iterable[bytes]) -> bytes:
    """The HTTP parsers of the standard library are too slow to keep the schedule. No message here has a body."""
    return b"".join(takewhile(lambda line: line != b"\r\n", lines))


class Application(StreamRequestHandler):
    def handle(self) -> None:
        while request := read_head(self.rfile):
            row = int(request.split()[1][1:])
            [version] = standby.column(f"SELECT version FROM products WHERE id = {row}")
            if row % 100 == 7:
                time.sleep(1)
            headers = f"Version: {version}\r\nSurrogate-Key: products:{row}\r\nCache-Control: s-maxage=3600"
            self.wfile.write(f"HTTP/1.1 204 No Content\r\n{headers}\r\n\r\n".encode())


def page(row: int, at: float = 0, is_probe: bool = False) -> tuple[float, float]:
    """The version of a page, and how much later than `at` it was requested. A probe that misses fetches nothing."""
    time.sleep(max(0, at - time.monotonic()))
    if not hasattr(visitor, "stream"):
        visitor.stream = socket.create_connection(("127.0.0.1", 6081)).makefile("rwb")
    delay = time.monotonic() - at
    visitor.stream.write(f"HEAD /{row} HTTP/1.1\r\nHost: 127.0.0.1:6081\r\nProbe: {is_probe}\r\n\r\n".encode())
    visitor.stream.flush()
    head = read_head(visitor.stream)
    return math.inf if head.startswith(b"HTTP/1.1 412") else int(head.split(b"Version: ")[1].split()[0]), delay


def start_varnish() -> None:
    ThreadingTCPServer.request_queue_size = 128
    ThreadingTCPServer.daemon_threads = True
    threading.Thread(target=ThreadingTCPServer(("127.0.0.1", 8080), Application).serve_forever, daemon=True).start()
    os.environ["REGENT_PURGE_TOKEN_FILE"] = str(write("token", TOKEN + "\n"))
    vcl = f'vcl 4.1; backend app {{ .host = "127.0.0.1:8080"; }} include "{ROOT}/deploy/varnish/regent.vcl";'
    vcl += 'sub vcl_miss { if (req.http.Probe == "True") { return (synth(412)); } }'
    options = ["-F", "-j", "none", "-T", "none", "-a", "127.0.0.1:6081", "-p", "timeout_idle=600"]
    start("varnish", "varnishd", *options, "-n", Path("varnish").resolve(), "-f", write("main.vcl", vcl))
    until("Varnish refuses a purge without a token", lambda: "403" in curl("-X", "PURGE", VARNISH))
    assert "403" in curl("-X", "PURGE", "--oauth2-bearer", TOKEN + "x", VARNISH)


def start_purger(name: str, until_text: str) -> Process:
    file = write("purge.toml", f"""{tls("reader.test")}
        {NODES}
        group = "orders"
        database = "postgres"
        http_listen = "127.0.0.1:0"
        upstream_parameters = {{ sslmode = "verify-full", sslrootcert = "pki/ca.pem" }}
        caches = [{{ kind = "varnish", url = "{VARNISH}", token_file = "token" }}]""")
    assert "products:{id}" in run("regent-purge", "--config", file, "--check")
    process = start(name, "regent-purge", "--config", file)
    until_logged(name, until_text)
    return process


def drain_and_measure() -> None:
    run("regent", "drain", "eu-west")
    seconds = names.until_answer(names.REGENT, names.EAST)
    print(f"a drained region is out {seconds:.2f} s after the command")
    assert seconds < 1
    run("regent", "undrain", "eu-west")
    names.until_answer(names.REGENT, names.EUROPE)
    samples = "198.51.100.7 eu-west 200\n198.51.100.7 us-east 90\n" * 10
    upload = ["--cacert", "pki/ca.pem", "--data-binary", samples, "https://127.0.0.1:6482/samples"]
    assert "own bearer token" in curl("--cert", "pki/reader.test.pem", "--key", "pki/reader.test.key", *upload)
    assert curl("--oauth2-bearer", TOKEN, *upload) == "accepted: 20"
    names.until_answer(names.REGENT, names.EAST)


def switch_past_a_frozen_purger() -> None:
    frozen = start_purger("frozen", "reading the changes")
    time.sleep(2)  # until the agent has seen its stream
    frozen.send_signal(signal.SIGSTOP)
    primary.column("UPDATE products SET version = 0 WHERE id = 0 RETURNING id")
    began = time.monotonic()
    print(run("regent", "switchover", "orders", "--to", "us-west", "--yes"))
    assert time.monotonic() < began + 4, "the switchover waited for the purger's timeout"
    names.until_answer(names.REGENT, HOSTS[1], PRIMARY)
    frozen.send_signal(signal.SIGCONT)
    until_logged("frozen", "from us-west, after a full purge")


def write_rows(cluster: Cluster, purger: Process) -> None:
    due = time.monotonic()
    with ThreadPoolExecutor(16) as visitors:
        for version in range(1, WRITES + 1):
            due = max(due + 1 / WRITES_PER_SECOND, time.monotonic() - 0.1)
            time.sleep(max(0, due - time.monotonic()))
            primary.column(f"UPDATE products SET version = {version} WHERE id = {version % ROWS} RETURNING id")
            visitors.submit(page, version % ROWS, time.monotonic() + 0.25)
            if version == WRITES // 3:
                purger.kill()
            if version == WRITES * 2 // 3:
                cluster.kill_region(0)


def judge(writer: Future[None]) -> None:
    early = {}
    late = {}
    newest = 0
    replay = Session(HOSTS[-1:], "standby")
    with ThreadPoolExecutor(4) as controls, ThreadPoolExecutor(24) as judges:
        while newest < WRITES:
            if writer.done():
                writer.result()
            replayed = replay.column(f"SELECT version FROM products WHERE version > {newest} ORDER BY 1")
            for newest in replayed:
                # The head start makes up for the delays of this script.
                late[newest] = judges.submit(page, newest % ROWS, time.monotonic() + BOUND - 0.25, is_probe=True)
                if newest % 10 == 0:
                    early[newest] = controls.submit(page, newest % ROWS, time.monotonic(), is_probe=True)
            time.sleep(0.02)
        control, stale = ([version for version, seen in each.items() if seen.result()[0] < version] for each in (early, late))
        cached = [version for version, _ in judges.map(page, range(ROWS))]
    delay = max(seen.result()[1] for seen in late.values())
    print(f"stale at replay: {len(control)} of {len(early)}")
    print(f"stale {BOUND - 0.25} s after replay: {len(stale)} of {len(late)}, requested at most {delay:.2f} s late")
    note("at replay", len(control), len(early))
    note("at the bound", len(stale), len(late))
    assert control and not stale, stale
    assert delay < 0.25, "the machine was too busy to judge the bound"
    assert cached == primary.column("SELECT version FROM products ORDER BY id")
    assert "X-Cache: hit" in curl("--head", VARNISH + "1")


def start_all() -> Cluster:
    start_varnish()
    cluster = Cluster()
    os.environ["REGENT_PASSWORD"] = "test"
    cluster.as_superuser(f"""
        CREATE ROLE app LOGIN PASSWORD 'test';
        CREATE TABLE products (id int PRIMARY KEY, version int);
        INSERT INTO products SELECT generate_series(0, {ROWS - 1}), 0;
        CREATE INDEX ON products (version);
        GRANT ALL ON products TO app""")
    cluster.as_superuser(run("regent-purge", "--print-sql", "products"))
    names.prepare()
    names.start_regent(f'{tls("reader.test")}\n{NODES}\ngroups = ["orders"]\nstate_dir = "."\nsamples_token_file = "token"')
    names.until_answer(names.REGENT, HOSTS[0], PRIMARY)
    return cluster


def planned_changes() -> None:
    start_all()
    until("a cache in front gets the tags", lambda: "products:1" in curl("--head", "-H", "X-Varnish: 1", VARNISH + "1"))
    assert "products:1" not in curl("--head", VARNISH + "1")
    drain_and_measure()
    switch_past_a_frozen_purger()


def measure() -> None:
    cluster = start_all()
    purger = start_purger("purger", "reading the changes")
    start_purger("spare", "is a spare")
    with ThreadPoolExecutor(1) as pool:
        judge(pool.submit(write_rows, cluster, purger))
    names.until_answer(names.REGENT, HOSTS[1], PRIMARY)
    log = Path("spare.log").read_text()
    assert log.count("after a full purge") == 2 and TOKEN not in log, log
