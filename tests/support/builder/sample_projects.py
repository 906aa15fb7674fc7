"""Sample projects: an Express application with a Compose file, a Python server and a C program."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
from pathlib import Path

from tests.support.builder.sample_applications import EXPRESS

COMPOSE = """\
services:
  web:
    build: .
    environment:
      - DATABASE_URL=postgresql+asyncpg://shop:secret@db:5432/shop?ssl=0
      - CACHE=cache
      - CACHE_ADDR=cache:6379
  db:
    image: docker.io/library/postgres:16-alpine
  cache:
    image: redis
"""
PACKAGE = '{"scripts": {"start": "node index.js"}, "dependencies": {"express": "4", "%s": "1"}}'
FILES = {"package.json": PACKAGE % "ioredis", "index.js": EXPRESS}
SERVER = """\
import os
from http.server import BaseHTTPRequestHandler, HTTPServer

settings = dict(os.environ)


def number(name: str) -> int:
    return int(settings.get(name, 80))


class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200 if self.path in ("/", "/up") else 404)
        self.end_headers()


HTTPServer(("127.0.0.1", number("SHOP_PORT")), Page).serve_forever()
"""


def write_c_project(base: Path) -> tuple[Path, str]:
    """Write the source archive of a C program and return its path and SHA-256 hash."""
    tree = base / "hello-1.0"
    tree.mkdir(parents=True)
    (tree / "hello.c").write_text(
        '#include <stdio.h>\nint main(void) { puts("hello from C"); return 0; }\n'
    )
    (tree / "Makefile").write_text(
        "hello: hello.c\n\tcc -O1 $(CFLAGS) -o $@ $<\ninstall: hello\n"
        "\tinstall -D hello $(DESTDIR)$(PREFIX)/bin/hello\n"
    )
    archive = base / "hello-1.0.tar.gz"
    subprocess.run(["tar", "-czf", archive, "-C", base, "hello-1.0"], check=True)
    shutil.rmtree(tree)
    return archive, hashlib.sha256(archive.read_bytes()).hexdigest()
