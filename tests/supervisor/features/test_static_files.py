"""The reverse proxy gets the static directories of a native package from the supervisor."""

import errno
import json
import os
import socket
import subprocess
from pathlib import Path

import pytest

from hart.image import static_directories
from hart.root import Root
from steadlib import local_socket
from tests.support import forked
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    RECONFIGURE,
    SERVICE_TOML,
    config_template,
    install_package,
    run_supervisor,
)
from tests.support.waiting import until


def receive_files(connection):
    """Return the names of the files in each directory that the connection receives."""
    _, descriptors, _, _ = socket.recv_fds(connection, 1, 16)
    directories = [Path(f"/proc/self/fd/{descriptor}") for descriptor in descriptors]
    names = [[file.name for file in directory.iterdir()] for directory in directories]
    for descriptor in descriptors:
        os.close(descriptor)
    return names


@pytest.mark.slow
def test_the_proxy_gets_the_static_directories_but_not_the_assets(tmp_path: Path) -> None:
    root = Root(tmp_path)
    install_package(
        root,
        "t/front/1.0/20260101000000",
        files={
            "config/service.json": config_template(),
            "config/routes.json": "{{toJson routes}}",
            "hooks/reconfigure": RECONFIGURE,
        },
        metafiles={"service.toml": f"routes = true\n{SERVICE_TOML}"},
    )
    tables = '[static]\n"/static/" = "app/staticfiles"\n[assets]\n"/js" = "app/js"\n'
    install_package(
        root,
        "t/web/1.0/20260101000000",
        files={"app/staticfiles/site.css": "a {}", "app/js/site.js": "run()"},
        metafiles={
            "default.toml": f"port = 8080\n{DEFAULT_TOML}",
            "EXPORTS": "port=port\n",
            "service.toml": SERVICE_TOML + tables,
        },
    )
    proxy = root.service("front")

    def list_static_paths():
        routes = json.loads((proxy / "config/routes.json").read_text())
        return [path for route in routes for path in route.get("static", ())]

    def request(question):
        with local_socket.open_connection(proxy / "static.sock", 10) as connection:
            connection.sendall(question)
            return receive_files(connection)

    with run_supervisor(root) as host:
        for name in ("front", "web"):
            host.load(f"t/{name}")
            host.until_state(name, "ready")
        arguments = ["config", "apply", f"--root={root.path}", "web", "web.domains=shop.test"]
        subprocess.run([forked.STEAD, *arguments], check=True, capture_output=True)
        until("the route has a static path", lambda: list_static_paths() == ["/static"])
        assert request(b"web.default /static") == [["site.css"]]
        assert request(b"web.default /js") == []


def test_a_supervisor_that_may_not_mount_sends_the_directories_themselves(tmp_path, monkeypatch):
    def refuse(source):
        raise OSError(errno.EPERM, "Operation not permitted", source)

    monkeypatch.setattr(static_directories, "copy_mounts", refuse)
    (tmp_path / "public").mkdir()
    (tmp_path / "public/site.css").touch()
    (tmp_path / "link").symlink_to("public")
    supervisor, proxy = socket.socketpair()
    with supervisor, proxy:
        locations = [(tmp_path, name) for name in ("missing", "link", "public")]
        static_directories.send_locations(supervisor, locations)
        assert receive_files(proxy) == [["site.css"]]
