"""Helpers for testing ring snapshots, the backups of a cluster's state, on simulated hosts."""

from __future__ import annotations

import json
from contextlib import contextmanager
from unittest.mock import patch

from hart.keys.cache import generate_ring_key
from hart.root import Root
from tests.support.supervisor import simulated_supervisor
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.secret_service import FILES, WEB, read_rendered_password

KEY = generate_ring_key("t", "20260101000000")
NEWER = "t/web/2.0/20260102000000"


@contextmanager
def new_host(path, *releases, key=KEY, **options):
    """Start a supervisor with the given ring key, and with `WEB` and `releases` installed."""
    for release in (WEB, *releases):
        install_package(Root(path), release, files=FILES)
    with (
        patch.object(simulated_supervisor, "generate_ring_key", lambda *_: key),
        simulated_supervisor.simulated(Root(path), in_ring=True, keyed=True, **options) as host,
    ):
        yield host


def run(host, *arguments, stdin="", code=0):
    """Run a `stead` command, assert its exit code, and return its stdout and stderr."""
    result = host.stead(*map(str, arguments), stdin=stdin)
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


def set_up_web(host):
    """Load the service `web` with a configuration value, a secret and an uploaded file."""
    run(host, "config", "apply", "web.default", "word=saved")
    run(host, "config", "apply", "--secret", "web.default", "password", stdin="first-value")
    host.send_command("file upload", group="web.default", name="motd", data=b"welcome", wait_s=0)
    host.load("t/web", strategy="rolling")


def read_web(host):
    """Return the release, the configured `word` and the password that `web` uses."""
    word = json.loads((host.root.service("web") / "config/public.json").read_text())["word"]
    return host.service_status("web")["release"], word, read_rendered_password(host.root)
