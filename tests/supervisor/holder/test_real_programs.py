"""In a planned stop, common servers and workers finish their work and exit by themselves.

The client of each program prints "started" once the work has begun, and "done" with its result.
"""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

import pytest

from tests.support.build_cache import build_once
from tests.support.lab.server_builds import build_servers
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.asyncio]

LIBRARIES = ("celery[redis]==5.5.3", "gunicorn==23.0.0", "rq==2.6.0")
FILES = {
    "work.py": """
import os, time
from celery import Celery

app = Celery(broker=f"redis+socket://{os.getcwd()}/redis")

def steps():
    yield "started\\n"
    time.sleep(2)
    yield "done\\n"

def serve(_, respond):
    respond("200 OK", [])
    return (step.encode() for step in steps())

def record():
    with open("notes", "w", buffering=1) as notes:
        for step in steps():
            notes.write(step)

task = app.task(name="task")(record)
""",
    "server.js": """
const server = require("http").createServer((_, response) => {
  response.write("started\\n");
  setTimeout(() => response.end("done\\n"), 2000);
}).listen(process.argv[2], "127.0.0.1");
process.on("SIGTERM", () => server.close());
""",
    "nginx.conf": """
daemon off; pid pid; error_log stderr; events {}
http { access_log off; server { listen 127.0.0.1:PORT; root .; limit_rate 4k; } }
""",
    "page": "started\n" + " " * 12_000 + "done\n",
}
CURL = "curl -sN --noproxy '*' --retry 60 --retry-connrefused --retry-delay 1 127.0.0.1:PORT/page"
READ_NOTES = "cat notes"
# PostgreSQL refuses to run as root.
UNPRIVILEGED = "setpriv --reuid=65534 --regid=65534 --clear-groups " * (os.geteuid() == 0)


class Program(NamedTuple):
    command: str
    client: str
    stop_signal: int = signal.SIGTERM
    setup: str = "true"


PROGRAMS = {
    "gunicorn": Program("python -m gunicorn --bind 127.0.0.1:PORT work:serve", CURL),
    "celery": Program(
        "python -m celery -A work worker --concurrency 2",
        f"python -c 'import work; work.task.delay()' && {READ_NOTES}",
    ),
    "rq": Program(
        "python -m rq.cli worker --url unix://$PWD/redis",
        f"python -m rq.cli enqueue --quiet --url unix://$PWD/redis work.record && {READ_NOTES}",
    ),
    "node": Program("node server.js PORT", CURL),
    "nginx": Program("nginx -e stderr -p $PWD -c nginx.conf", CURL, signal.SIGQUIT),
    "postgresql": Program(
        f"{UNPRIVILEGED}postgres -D data -k $PWD -h ''",
        "until pg_isready -qh $PWD; do sleep 0.1; done; psql -Ath $PWD -U test postgres "
        "-c \"SELECT 'started'\" -c \"SELECT 'done' FROM pg_sleep(2)\"",
        setup=f"{UNPRIVILEGED}initdb --no-sync -U test data",
    ),
}


@pytest.fixture(scope="module")
def environ():
    def install(entry):
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", entry]
        subprocess.run([*pip, *LIBRARIES], check=True)

    libraries = build_once("workers", lambda: [sys.version, *LIBRARIES], install)
    (redis,) = build_servers("test", ["redis"]).glob("pkgs/test/conda-redis-server/*/*/bin")
    postgresql = max(Path("/usr/lib/postgresql").glob("*/bin"))
    path = [Path(sys.executable).parent, redis, postgresql, os.environ["PATH"]]
    return {"PATH": ":".join(map(str, path)), "PYTHONPATH": f"{libraries}:."}


@pytest.fixture
def directory(environ):
    """Yield a directory that any user may use, with a Redis server on the socket `redis`."""
    path = Path(mkdtemp(prefix="stead-stop-"))
    path.chmod(0o777)
    os.mkfifo(path / "notes")
    argv = ["redis-server", "--port", "0", "--unixsocket", "redis", "--save", ""]
    with subprocess.Popen(argv, cwd=path, env=environ, stdout=subprocess.PIPE) as redis:
        next(line for line in redis.stdout if b"Ready to accept" in line)
        yield path
        redis.kill()
    shutil.rmtree(path)


@pytest.mark.parametrize("hook", ["exec {}", "{}; echo stopped"])
@pytest.mark.parametrize("name", PROGRAMS)
async def test_the_program_finishes_its_work_and_exits(harness, environ, directory, name, hook):
    program, port = PROGRAMS[name], str(free_port())
    for file, text in FILES.items():
        (directory / file).write_text(text.replace("PORT", port))
    options = {"cwd": str(directory), "env": environ | {"STAND": harness.token}}
    setup = await asyncio.create_subprocess_shell(program.setup, **options)
    assert await setup.wait() == 0
    harness.launch()
    holder = await harness.client()
    script = hook.format(program.command.replace("PORT", port))
    held = await holder.start("web", harness.request("/bin/sh", "-c", script, **options))
    client = await asyncio.create_subprocess_shell(
        program.client.replace("PORT", port), stdout=subprocess.PIPE, **options
    )

    async with asyncio.timeout(DEADLINE_S):
        assert await client.stdout.readline() == b"started\n", harness.log("web").read_text()
        await holder.stop("web", held.start_id, program.stop_signal)
        rest, _ = await client.communicate()
        exited = await anext(holder.events())

    assert (rest.split(), exited.cause_code) == ([b"done"], "")
