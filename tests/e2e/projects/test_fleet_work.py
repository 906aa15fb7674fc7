"""With default settings, no change of a Django and Celery application loses any of its work."""

import json
import shutil
import socket
import threading
import time
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException
from itertools import count

import pytest

from tests.support.lab.laptop import APPLICATIONS, Exit
from tests.support.network_isolation import entered
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(3600)]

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
MIGRATION = """\
from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("mill", "{parent}"),)
    operations = (migrations.RunSQL("{statement}"),)
"""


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


def add_migration(ann, name, parent, statement):
    path = ann.folder / f"mill/migrations/{name}.py"
    path.write_text(MIGRATION.format(parent=parent, statement=statement))
    ann.commit()
    return path


def rename(ann, old, new):
    ann.commit("fleet.toml", f"[service.{old}]", f"[service.{new}]")
    ann.commit("fleet.toml", f'"{old}.default"', f'"{new}.default"')


@pytest.mark.parametrize("host_count", [1, 3])
def test_no_change_loses_a_request_a_task_or_a_run_of_a_job(lab, ann, host_count):
    first, *others = hosts = lab.boot(host_count)
    ann.folder = ann.home / "mill"
    shutil.copytree(APPLICATIONS / "mill", ann.folder)
    ann.git("init", "--quiet")
    ann.run("plan", "init")
    lines = [f'"{first}" = ["web", "db"]\n', *(f'"{host}" = ["web"]\n' for host in others)]
    (ann.folder / "fleet.toml").write_text(FILE.replace("HOSTS", "".join(lines)))
    ann.commit()
    ann.run("apply", "--yes")
    visitors = Visitors(lab, hosts)

    def apply(page, code=0):
        visitors.slowest_page_s = 0.0
        ann.run("apply", "--yes", code=code)
        print(f"{time.strftime('%X')} the slowest page took {visitors.slowest_page_s:.1f} s")
        assert {visitors.request(number, "/") for number in range(host_count)} == {page}
        assert visitors.failures == []

    with visitors.visiting():
        ann.commit("mill/urls.py", "VERSION = 1", "VERSION = 2")
        apply("hello 2")
        add_migration(ann, "0002_slow", "0001_events", "SELECT pg_sleep(25)")
        apply("hello 2")
        broken = add_migration(ann, "0003_bad", "0002_slow", "SELECT pg_sleep(10); SELECT 1 / 0")
        apply("hello 2", Exit.SERVICE_FAILED)
        broken.unlink()
        ann.commit("fleet.toml", '"hello"', '"welcome"')
        apply("welcome 2")
        # The new name gets another port, unless the file names one.
        rename(ann, "mill", "works")
        ann.commit("fleet.toml", new='postgresql = { account = "mill", database = "mill" }\n')
        ann.commit("fleet.toml", new="port = 8001\n")
        apply("welcome 2")
        rename(ann, "works", "app")
        apply("welcome 2")

    until(
        "all tasks have run", lambda: visitors.list_events("task") == visitors.queued, within_s=180
    )
    minutes = visitors.list_events("job")
    assert minutes == list(range(minutes[0], minutes[-1] + 1))
    assert minutes[-1] >= time.time_ns() // 60_000_000_000 - 2
