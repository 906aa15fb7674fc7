"""Run nginx as a reverse proxy for a depot, using the configuration from the manual."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp

import pytest

from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.waiting import until

TEMP_PATH_KINDS = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


def read_documented_config(page: str) -> list[str]:
    """Return the nginx code blocks of a manual page."""
    text = (PROJECT / "docs" / page).read_text()
    return re.findall(r"^```nginx\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def build_nginx_config(directory: Path, port: int, depot_port: int, data: Path) -> str:
    """Adapt the manual's proxy and direct-download examples to local ports and plain HTTP."""
    server, header, location = read_documented_config("reference/depot-server.md")
    server = re.sub(
        r" *ssl_certificate.*\n",
        "",
        server.replace("443 ssl", f"127.0.0.1:{port}").replace(":9636", f":{depot_port}"),
    )
    server = server.replace("    location / {\n", location + "    location / {\n" + header)
    assert server.count("X-Sendfile-Type") == server.count("internal") == 1
    temp_paths = "\n".join(f"{name}_temp_path {directory}/{name};" for name in TEMP_PATH_KINDS)
    # The workers must be able to read the packages through group permissions alone.
    user = "user nobody root;" if os.geteuid() == 0 else ""
    main_context = f"{user} daemon off; pid {directory}/pid; error_log {directory}/log; events {{}}"
    return (
        f"{main_context}\nhttp {{\naccess_log {directory}/access;\n{temp_paths}\n"
        f"{server.replace('/var/lib/stead-depot', str(data))}}}\n"
    )


@contextmanager
def nginx(depot_port: int, data: Path) -> Iterator[str]:
    """Run nginx and yield its URL. Skip the test if nginx is not installed."""
    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        pytest.skip("nginx is not installed")
    directory, port = Path(mkdtemp(prefix="stead-nginx-")), free_port()
    directory.chmod(0o711)
    (directory / "conf").write_text(build_nginx_config(directory, port, depot_port, data))
    command = [program, "-p", str(directory), "-c", "conf", "-e", str(directory / "log")]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:

        def is_ready() -> bool:
            assert process.poll() is None, (directory / "log").read_text()
            return _is_listening(port)

        until("nginx is ready", is_ready, retry_on=(), details=(directory / "log").read_text)
        yield f"http://127.0.0.1:{port}"
    finally:
        process.terminate()
        process.wait(30)
        shutil.rmtree(directory)


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
