"""A client that numbers its rows, and remembers which were acknowledged."""

import select
import subprocess
import threading
import time

from machines import Failed, expect, run, say, until

PATIENCE_SECONDS = 20
# How a proxy ends an idle session when it stops.
DRAINED = "FATAL:"


class Writer:
    """It keeps its session. If that ends, it connects again, as an application's pool would."""

    def __init__(self, psql: list[str]) -> None:
        self.psql = [*psql, "-XAt", "-v", "ON_ERROR_STOP=1"]
        self.acknowledged: set[int] = set()
        self.unknown: set[int] = set()
        self.errors: list[str] = []
        self.longest_pause = 0.0
        self.is_stopping = False
        until("the table exists", lambda: run(*self.psql, "-c", "CREATE TABLE IF NOT EXISTS written (number int)"))
        self.thread = threading.Thread(target=self.write, daemon=True)
        self.thread.start()

    def write(self) -> None:
        last = time.monotonic()
        while not self.is_stopping:
            pipe = subprocess.PIPE
            with subprocess.Popen(self.psql, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True) as session:
                while not self.is_stopping and self.insert(session):
                    self.longest_pause = max(self.longest_pause, time.monotonic() - last)
                    last = time.monotonic()
                    time.sleep(0.05)
                session.kill()

    def insert(self, session: "subprocess.Popen[str]") -> bool:
        assert session.stdin and session.stdout
        number = len(self.acknowledged) + len(self.unknown)
        try:
            print(f"INSERT INTO written VALUES ({number});", file=session.stdin, flush=True)
        except BrokenPipeError:
            session.stdin = None
        has_answer = select.select([session.stdout], [], [], PATIENCE_SECONDS)[0]
        answer = session.stdout.readline().strip() if has_answer else "no answer"
        if answer == "INSERT 0 1":
            self.acknowledged.add(number)
            return True
        self.unknown.add(number)
        self.errors.append(answer)
        time.sleep(0.1)
        return False

    def goes_on(self, what: str, allowed: str | None = None) -> None:
        """Fails if it has met another error than the allowed one since the last call."""
        count = len(self.acknowledged)
        until(f"writes go on {what}", lambda: len(self.acknowledged) > count + 20)
        errors, self.errors = self.errors, []
        if others := [error for error in errors if allowed is None or allowed not in error]:
            raise Failed(f"writes have failed {what}: {others}")
        say(f"ok: writes go on {what}, with {len(errors)} new sessions and a longest pause of {self.longest_pause:.2f} s")
        self.longest_pause = 0

    def finish(self) -> None:
        self.is_stopping = True
        self.thread.join()
        rows = [int(line) for line in run(*self.psql, "-c", "TABLE written").split()]
        expect(f"all {len(self.acknowledged)} acknowledged rows are there", self.acknowledged - set(rows), set())
        expect("none is there twice", len(rows), len(set(rows)))
        expect("each other row was sent", set(rows) - self.acknowledged - self.unknown, set())
