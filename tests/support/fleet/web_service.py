"""A small HTTP service that rollout tests deploy. It can be made to fail in several ways.

Each response contains the release number and the configuration value `word`. The setting
`poison = true` makes the health check fail.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package

SERVER = r"""
import fcntl, json, os, select, signal, socket, sys, time

config = json.loads(open(sys.argv[1]).read())
behaviour = json.loads(open(os.path.join(os.path.dirname(sys.argv[0]), "nature.json")).read())
started_at = time.monotonic()
stopping = False

def term(number, frame):
    global stopping
    stopping = True
    print("stopped at", time.monotonic(), flush=True)

signal.signal(signal.SIGTERM, term)
print("web", behaviour["release"], "says", config["word"], flush=True)
if behaviour["fails"] == "crash":
    print("cannot open the database: no such table: users", flush=True)
    sys.exit(1)
is_ready = behaviour["fails"] != "never ready"
if behaviour["lock"]:
    lock = open(behaviour["lock"], "a")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        is_ready = False
time.sleep(behaviour["start_s"])
server = socket.socket()
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.bind(("127.0.0.1", config["port"]))
server.listen(128)

def healthy():
    if config["poison"] or (behaviour["fails"] == "when told" and os.path.exists(os.path.join(os.path.dirname(sys.argv[0]), "sick"))):
        return False
    return not (behaviour["fails"] == "sickens" and time.monotonic() - started_at > behaviour["after_s"])

def get_status(path):
    if path == "/ready":
        return 200 if is_ready else 503
    if path == "/health":
        return 200 if healthy() else 500
    return 200

while not stopping:
    if not is_ready and behaviour["lock"] and os.path.getsize(behaviour["lock"]):
        sys.exit("cannot lock the database")
    readable, _, _ = select.select([server], [], [], 0.05)
    if not readable:
        continue
    peer, _ = server.accept()
    peer.settimeout(2)
    try:
        data = b""
        while b"\r\n\r\n" not in data:
            block = peer.recv(4096)
            if not block:
                break
            data += block
        path = data.split(b" ")[1].decode() if b" " in data else "/"
        body = json.dumps({"release": behaviour["release"], "word": config["word"]}).encode()
        head = "HTTP/1.1 %d X\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % (get_status(path), len(body))
        peer.sendall(head.encode() + body)
    except OSError:
        pass
    finally:
        peer.close()
"""  # noqa: E501
RUN = (
    "#!/bin/sh\nexec {{sh cfg.python}} -S -E {{sh pkg.path}}/web.py {{sh "
    "pkg.svc_config_path}}/web.json\n"
)
TEMPLATE = '{"port": {{cfg.port}}, "word": {{toJson cfg.word}}, "poison": {{toJson cfg.poison}}}\n'
SERVICE_TOML = """
[drain]
wait_s = 2
[ready]
http = "http://127.0.0.1:{{cfg.port}}/ready"
interval_s = 0.1
deadline_s = 60
[health]
http = "http://127.0.0.1:{{cfg.port}}/health"
interval_s = 0.5
failures = 2
splay_s = 0
"""


def build_schema(*extra_keys: str) -> str:
    """Return the JSON schema of the configuration, with `extra_keys` as additional strings."""
    properties = {
        "port": {"type": "integer", "minimum": 1, "maximum": 65535},
        "word": {"type": "string", "maxLength": 40},
        "poison": {"type": "boolean"},
        "python": {"type": "string"},
        **{name: {"type": "string"} for name in extra_keys},
    }
    return json.dumps({"type": "object", "additionalProperties": False, "properties": properties})


def install_web_release(
    root: Root,
    number: int,
    *,
    fails: str = "",
    start_s: float = 0.0,
    after_s: float = 0.0,
    lock: str = "",
    extra_keys: tuple[str, ...] = (),
) -> str:
    """Install release `number` of the service, and return its ident.

    `fails` selects a failure: "crash" exits at startup, "never ready" fails the readiness check,
    "sickens" becomes unhealthy after `after_s` seconds, "when told" becomes unhealthy once the
    package contains a file named `sick`, and "hangs" blocks in the init hook.

    If `lock` is a path, only the instance that locks this file becomes ready. The other instances
    exit as soon as the file is not empty.
    """
    ident = f"t/web/1.0/{20260101000000 + number}"
    default = f'word = "first"\npoison = false\nport = 1\npython = {json.dumps(sys.executable)}\n'
    files = {
        "web.py": SERVER,
        "nature.json": json.dumps(
            {
                "release": number,
                "fails": fails,
                "start_s": start_s,
                "after_s": after_s,
                "lock": lock,
            }
        ),
        "hooks/run": RUN,
        "config/web.json": TEMPLATE,
        "config/service.json": "",
        "service.py": "",
        "config.schema.json": build_schema(*extra_keys),
        "default.toml": default + "".join(f'{name} = "default"\n' for name in extra_keys),
        "service.toml": SERVICE_TOML,
        **({"hooks/init": "#!/bin/sh\nexec sleep 300\n"} if fails == "hangs" else {}),
    }
    install_package(root, ident, files=files, metafiles={"EXPORTS": "port=port\n"})
    return ident


def assign_port(root: Root, port: int) -> None:
    """Set the service's port on one host through its user.toml."""
    file = Path(root.user_config("web"))
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"port = {port}\n")


def read_service_log(root: Root) -> str:
    """Return the output of all instances of the service."""
    return "".join(
        path.read_text()
        for path in sorted((root.service("web") / "logs").glob("run.log*"))
        if path.is_file()
    )


def read_stop_times(root: Root) -> list[float]:
    """Return the monotonic times at which instances of the service received SIGTERM."""
    return sorted(float(at) for at in re.findall(r"stopped at ([\d.]+)", read_service_log(root)))
