"""Deploy a Django application with a Celery worker and a job, and keep it busy."""

import json
import shutil
import socket
import threading
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from itertools import count

from tests.support.lab.laptop import APPLICATIONS
from tests.support.network_isolation import entered
from tests.support.waiting import until

DOMAIN = "mill.example.test"
UPLOAD_S = 20
FILE = f"""\
[fleet]
name = "mill"
certificates = "none"

[hosts]
HOSTS
[service.postgresql]
plan = "postgresql"
roles = ["db"]

[service.redis]
plan = "redis"
roles = ["db"]

[service.mill]
plan = "."
roles = ["web"]
domains = ["{DOMAIN}"]
binds = ["postgresql:postgresql.default", "redis:redis.default"]

[config."mill.default"]
env.GREETING = "hello"
"""


def create_repository(laptop):
    laptop.folder = laptop.home / "mill"
    shutil.copytree(APPLICATIONS / "mill", laptop.folder)
    laptop.git("init", "--quiet")
    laptop.run("plan", "init")


def write_fleet_file(laptop, first, *others):
    lines = [f'"{first}" = ["web", "db"]\n', *(f'"{host}" = ["web"]\n' for host in others)]
    (laptop.folder / "fleet.toml").write_text(FILE.replace("HOSTS", "".join(lines)))
    laptop.commit()


class Visitors:
    """Clients that request pages, send slow uploads and queue tasks, on each host in turn."""

    def __init__(self, lab, hosts):
        self._lab, self._hosts = lab, hosts
        self.failures, self.queued, self.slowest_page_s = [], [], 0.0

    def request(self, number, path, body=None):
        host = self._hosts[number % len(self._hosts)]
        with closing(HTTPConnection(DOMAIN)) as connection:
            with entered(self._lab.network):
                connection.sock = socket.create_connection((self._lab.address(host), 80), 90)
            headers = {"Content-Length": str(UPLOAD_S)} if body else {}
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            if response.status != 200:
                raise HTTPException(f"status {response.status} from {host}")
            return response.read().decode()

    def view_page(self, number):
        began_at = time.monotonic()
        self.request(number, "/")
        self.slowest_page_s = max(self.slowest_page_s, time.monotonic() - began_at)

    def upload(self, number):
        def send_slowly():
            for _ in range(UPLOAD_S):
                yield b"x"
                time.sleep(1)

        if self.request(number, "/upload", send_slowly()) != str(UPLOAD_S):
            raise HTTPException("the upload is incomplete")

    def queue_task(self, number):
        self.request(number, f"/queue/{number}")
        self.queued.append(number)

    def list_events(self, kind):
        return json.loads(self.request(0, f"/events/{kind}"))

    @contextmanager
    def visiting(self):
        stop = threading.Event()

        def repeat(action, pause_s):
            for number in count():
                try:
                    action(number)
                except (OSError, HTTPException) as error:
                    self.failures.append(f"{time.strftime('%X')} {action.__name__}: {error!r}")
                if stop.wait(pause_s):
                    return

        clients = [(self.view_page, 0.2), (self.upload, 0), (self.upload, 7), (self.queue_task, 10)]
        threads = [threading.Thread(target=repeat, args=client) for client in clients]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            stop.set()
            for thread in threads:
                thread.join()

    def assert_each_task_has_run_once(self):
        until("all tasks have run", lambda: self.list_events("task") == self.queued, within_s=180)
