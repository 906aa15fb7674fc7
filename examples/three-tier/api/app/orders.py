"""Store numbered orders in PostgreSQL. Usage: orders.py serve|work|migrate CONFIG."""

import json
import re
import signal
import sys
import threading
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg

CONFIG = json.loads(Path(sys.argv[2]).read_text())
is_stopping = threading.Event()


class Database:
    """A connection that is replaced when its server stops or is no longer the leader."""

    def __init__(self) -> None:
        self._connection: psycopg.Connection | None = None
        self._lock = threading.Lock()

    def execute(self, statement: str, *parameters: object) -> bool:
        """Run a statement that is safe to repeat, and return whether it has succeeded."""
        with self._lock:
            # An existing connection may have been closed while it was idle.
            for _ in range(1 if self._connection is None else 2):
                try:
                    if self._connection is None:
                        self._connection = psycopg.connect(**CONFIG["database"], autocommit=True)
                    self._connection.execute(statement, parameters)
                except psycopg.Error as error:
                    print(error, file=sys.stderr)
                    if self._connection is not None:
                        self._connection.close()
                    self._connection = None
                else:
                    return True
            return False


database = Database()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/health":
            self.respond(is_success=True)
        elif self.path == "/ready":
            self.respond(is_success=database.execute("SELECT FROM orders LIMIT 1"))
        else:
            self.send_error(HTTPStatus.NOT_FOUND)

    def do_PUT(self) -> None:
        if match := re.fullmatch(r"/orders/([0-9]{1,18})", self.path):
            # DO NOTHING would write nothing, and so would not wait for the followers.
            statement = """INSERT INTO orders (number) VALUES (%s)
                ON CONFLICT (number) DO UPDATE SET number = excluded.number"""
            self.respond(is_success=database.execute(statement, int(match[1])))
        else:
            self.send_error(HTTPStatus.NOT_FOUND)

    def respond(self, *, is_success: bool) -> None:
        self.send_response(HTTPStatus.NO_CONTENT if is_success else HTTPStatus.SERVICE_UNAVAILABLE)
        self.end_headers()


def serve() -> None:
    with ThreadingHTTPServer(tuple(CONFIG["listen"]), Handler) as server:
        server.daemon_threads = False  # Closing the server waits for the requests in progress.
        server.timeout = 0.1
        while not is_stopping.is_set():
            server.handle_request()


def work() -> None:
    while not is_stopping.wait(1):
        database.execute("""UPDATE orders SET shipped_at = now() WHERE number IN (
            SELECT number FROM orders WHERE shipped_at IS NULL FOR UPDATE SKIP LOCKED)""")


def migrate() -> None:
    """Apply the new migrations in one transaction."""
    with psycopg.connect(**CONFIG["database"]) as connection:
        connection.execute("SELECT pg_advisory_xact_lock(1)")
        connection.execute("CREATE TABLE IF NOT EXISTS migrations (name text PRIMARY KEY)")
        for path in sorted(Path(__file__).with_name("migrations").glob("*.sql")):
            statement = "INSERT INTO migrations VALUES (%s) ON CONFLICT DO NOTHING"
            if connection.execute(statement, [path.name]).rowcount:
                connection.execute(path.read_text())


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: is_stopping.set())
    {"serve": serve, "work": work, "migrate": migrate}[sys.argv[1]]()
