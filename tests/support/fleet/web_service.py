"""The service of the fleets: a small HTTP server that is as bad as its package and its
configuration say.
"""

from __future__ import annotations

import json
import re
import sys
from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import lay_package

SERVER = r"""
import fcntl, json, os, select, signal, socket, sys, time

config = json.loads(open(sys.argv[1]).read())
nature = json.loads(open(os.path.join(os.path.dirname(sys.argv[0]), "nature.json")).read())
began = time.monotonic()
stopping = False

def term(number, frame):
    global stopping
    stopping = True
    print("stopped at", time.monotonic(), flush=True)

signal.signal(signal.SIGTERM, term)
print("web", nature["release"], "says", config["word"], flush=True)
if nature["fails"] == "crash":
    print("cannot open the database: no such table: users", flush=True)
    sys.exit(1)
works = nature["fails"] != "never ready"
if nature["lock"]:
    lock = open(nature["lock"], "a")
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        works = False
time.sleep(nature["start_s"])
server = socket.socket()
server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
server.bind(("127.0.0.1", config["port"]))
server.listen(128)

def healthy():
    if config["poison"] or (nature["fails"] == "when told" and os.path.exists(os.path.join(os.path.dirname(sys.argv[0]), "sick"))):
        return False
    return not (nature["fails"] == "sickens" and time.monotonic() - began > nature["after_s"])

def answer(path):
    if path == "/ready":
        return 200 if works else 503
    if path == "/health":
        return 200 if healthy() else 500
    return 200

while not stopping:
    if not works and nature["lock"] and os.path.getsize(nature["lock"]):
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
        body = json.dumps({"release": nature["release"], "word": config["word"]}).encode()
        head = "HTTP/1.1 %d X\r\nContent-Length: %d\r\nConnection: close\r\n\r\n" % (answer(path), len(body))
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


def schema(*more: str) -> str:
    """Of the configuration; `more` are texts that only this release knows."""
    known = {
        "port": {"type": "integer", "minimum": 1, "maximum": 65535},
        "word": {"type": "string", "maxLength": 40},
        "poison": {"type": "boolean"},
        "python": {"type": "string"},
        **{name: {"type": "string"} for name in more},
    }
    return json.dumps({"type": "object", "additionalProperties": False, "properties": known})


def lay_web(
    root: Root,
    number: int,
    *,
    fails: str = "",
    start_s: float = 0.0,
    after_s: float = 0.0,
    lock: str = "",
    knows: tuple[str, ...] = (),
) -> str:
    """Install release `number` of the service under a root; its ident. `lock`: a file. The release
    becomes ready on the first host alone; on the others it ends as soon as the file has content.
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
        "config.schema.json": schema(*knows),
        "default.toml": default + "".join(f'{name} = "default"\n' for name in knows),
        "service.toml": SERVICE_TOML,
        **({"hooks/init": "#!/bin/sh\nexec sleep 300\n"} if fails == "hangs" else {}),
    }
    lay_package(root, ident, files=files, metafiles={"EXPORTS": "port=port\n"})
    return ident


def give_port(root: Root, port: int) -> None:
    """Each host has its own, by the operator's layer."""
    file = Path(root.user_config("web"))
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"port = {port}\n")


def logged(root: Root) -> str:
    """What the processes of the service have written."""
    return "".join(
        path.read_text()
        for path in sorted((root.service("web") / "logs").glob("run.log*"))
        if path.is_file()
    )


def stops(root: Root) -> list[float]:
    """When they got their stop signals, on the monotonic clock."""
    return sorted(float(at) for at in re.findall(r"stopped at ([\d.]+)", logged(root)))
