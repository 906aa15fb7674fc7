"""A conda channel with small generated packages, served on loopback."""

import hashlib
import io
import json
import tarfile
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from builder.conda.core.environment import SUBDIRS
from hart.target import host_target
from tests.support.builder.workshop import HOST_ENV, Workshop
from tests.support.depot.simulator import key_of

# A file that contains this path is relocated, as a binary if it also contains a NUL.
PLACEHOLDER = ("/build/" + "placehold_" * 30)[:255]
NATIVE = SUBDIRS[host_target()]


class Mirror:
    def __init__(self):
        self.files = {}
        self.records = {subdir: {} for subdir in (*SUBDIRS.values(), "noarch")}
        self.requests = []
        self.is_truncating = False
        self.failing_once = set()  # The next GET request for each of these paths fails.
        mirror = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                mirror.respond(self)

            do_HEAD = do_GET

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.environ = {"CONDA_CHANNEL_ALIAS": f"http://127.0.0.1:{self.server.server_port}"}

    def __enter__(self):
        threading.Thread(target=self.server.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self.server.shutdown()
        self.server.server_close()

    def respond(self, request):
        path = request.path.removeprefix("/conda-forge/")
        self.requests.append(path)
        if request.command == "GET" and path in self.failing_once:
            self.failing_once.remove(path)
            request.send_error(503)
            return
        subdir, _, name = path.partition("/")
        body = self.files.get(path, b"")
        if name == "repodata.json" and subdir in self.records:
            body = json.dumps(
                {"info": {"subdir": subdir}, "packages": self.records[subdir]}
            ).encode()
        request.send_response(200 if body else 404)
        request.send_header("Content-Length", str(len(body)))
        request.end_headers()
        if request.command == "GET":
            request.wfile.write(body[:20] if self.is_truncating and path in self.files else body)

    def add(self, name, version, *, depends=(), files=None, subdir=NATIVE):
        """Publish a package, by default with a program that prints its version and its prefix."""
        if files is None:
            files = {f"bin/{name}": f"#!/bin/sh\necho {version} {PLACEHOLDER}\n"}
        files = {
            path: data.encode() if isinstance(data, str) else data for path, data in files.items()
        }
        record = {
            "name": name,
            "version": version,
            "build": "0",
            "build_number": 0,
            "depends": list(depends),
            "license": "MIT",
            "subdir": subdir,
            "timestamp": 1_700_000_000_000 + 1000 * len(self.files),
        }
        paths = [describe_file(path, data) for path, data in files.items()]
        archive = pack(
            {
                "info/index.json": json.dumps(record).encode(),
                "info/paths.json": json.dumps({"paths": paths, "paths_version": 1}).encode(),
                "info/licenses/LICENSE": b"license text",
                **files,
            }
        )
        file_name = f"{name}-{version}-0.tar.bz2"
        self.files[f"{subdir}/{file_name}"] = archive
        self.records[subdir][file_name] = record | {"sha256": hashlib.sha256(archive).hexdigest()}

    def create_workshop(self, base):
        workshop = Workshop(base)
        workshop.options = replace(workshop.options, environ=HOST_ENV | self.environ, release=None)
        workshop.keys.store_pair(key_of("acme", "20260102000000"))  # The simulated depot knows it.
        return workshop


def describe_file(path, data):
    entry = {
        "_path": path,
        "path_type": "hardlink",
        "sha256": hashlib.sha256(data).hexdigest(),
        "size_in_bytes": len(data),
    }
    if PLACEHOLDER.encode() in data:
        mode = "binary" if b"\0" in data else "text"
        entry |= {"prefix_placeholder": PLACEHOLDER, "file_mode": mode}
    return entry


def pack(files):
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:bz2") as archive:
        for path, data in files.items():
            member = tarfile.TarInfo(path)
            member.size, member.mode = (
                len(data),
                0o775 if path.startswith(("bin/", "sbin/")) else 0o664,
            )
            archive.addfile(member, io.BytesIO(data))
    return packed.getvalue()


def render_plan(deps, build_deps=(), *, install="", name="app"):
    return (
        f"[package]\nname = '{name}'\nversion = '1'\ndeps = {list(deps)}\n"
        f"build_deps = {list(build_deps)}\n[steps]\ninstall = '''{install}'''\n"
    )


def render_plan_sh(deps, build_deps="", *, install=":", line=""):
    return (
        f"pkg_name=app\npkg_version=1\npkg_deps=({deps})\npkg_build_deps=({build_deps})\n{line}\n"
        f"do_build() {{ :; }}\ndo_install() {{\n{install}\n}}\n"
    )
