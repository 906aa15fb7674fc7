"""Test package formats with hosts, clients and depots of Stead's first release.

That release reads only Habitat's format (HART-1), and not Stead's own (HART-2). A package can be
published in both formats.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import host_target
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, first_release, write_python_wrapper  # noqa: F401  the fixture
from tests.support.supervisor.real_depot import KEY, depot
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

FIRST, SECOND = (f"t/web/1.0/2026010100000{number}" for number in (1, 2))
OPTIONS = {
    "strategy": "rolling",
    "condition": "track-channel",
    "policy": {"min_healthy_time": "0.5s", "deadline": "60s"},
}

Run = Callable[..., subprocess.CompletedProcess[str]]


def make_runner(program: str, env: Mapping[str, str]) -> Run:
    """Return a function that runs `stead` commands with the given Python interpreter."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [program, *STEAD, *arguments]
        return subprocess.run(
            command,
            env={**inherited, **env},
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )

    return run


def test_a_group_of_old_and_new_hosts_completes_a_rollout(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """Each host installs the format that it supports, regardless of which host polls the depot."""
    old_stead = (write_python_wrapper(first_release, tmp_path / "python"), *STEAD)
    with depot(tmp_path / "depot") as depot_server, ExitStack() as stack:
        depot_server.publish(FIRST, both=True)
        port = free_port()
        hosts: dict[str, RealSupervisor] = {}
        for name, stead in (("old", old_stead), ("new", ())):
            root = Root(tmp_path / name)
            depot_server.install_key_in(root)
            ring_options = [
                f"--listen-gossip=127.0.0.1:{free_port() if hosts else port}",
                *([f"--peer=127.0.0.1:{port}"] if hosts else []),
            ]
            options = [
                "--own-user",
                "--no-mdns",
                "--http-disable",
                "--update-period=1",
                f"--url={depot_server.url}",
            ]
            hosts[name] = host = stack.enter_context(
                run_supervisor(root, *ring_options, *options, stead=stead)
            )
            host.until(
                "the host has joined the ring",
                lambda host=host: host.send_command("ring status")["counts"]["alive"] == len(hosts),
            )
            host.load("t/web", wait_s=0, url=depot_server.url, **OPTIONS)
        for release in (FIRST, SECOND):
            if release == SECOND:
                depot_server.publish(SECOND, both=True)
            ready = ("ready", release)
            for host in hosts.values():
                host.until(
                    f"the host runs {release}",
                    lambda host=host, ready=ready: (
                        (host.service_status("web")["state"], host.service_status("web")["release"])
                        == ready
                    ),
                )
            artifact = Ident.parse(release).archive_name(str(host_target()))
            magic_bytes = {
                name: (host.root.artifacts / artifact).read_bytes()[:6]
                for name, host in hosts.items()
            }
            assert magic_bytes == {"old": b"HART-1", "new": b"HART-2"}
        hosts["new"].until(
            "the rollout is done",
            lambda: (
                hosts["new"].send_command("deploy status", group="web.default")["result"] == "done"
            ),
        )


def test_older_client_shows_how_to_convert_an_unsupported_package(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """The advice comes from the depot, and following it makes the installation succeed."""
    with depot(tmp_path / "depot") as depot_server:
        ident = install_package(depot_server.build_root, FIRST, metafiles={"RELOCATABLE": "yes\n"})
        depot_server.stead(
            "pkg", "upload", str(depot_server.pack_stead_format(ident)), "--channel", "stable"
        )
        root = Root(tmp_path / "host")
        depot_server.install_key_in(root)
        run_old = make_runner(
            write_python_wrapper(first_release, tmp_path / "python"),
            {**depot_server.env, "STEAD_ROOT": str(root.path)},
        )
        for requested in ("t/web", FIRST):
            refused = run_old("pkg", "install", requested)
            assert refused.returncode == 3  # Invalid input
            assert (
                "is published only in Stead's package format, which this client does not support"
                in refused.stderr
            )
            assert (
                "stead pkg convert FILE DIR --format habitat, then stead pkg upload DIR/FILE"
                in refused.stderr
            )
        depot_server.stead(
            "pkg",
            "convert",
            str(depot_server.pack_stead_format(ident)),
            str(root.path),
            "--format",
            "habitat",
        )
        depot_server.stead("pkg", "upload", str(root.path / ident.archive_name(str(host_target()))))
        assert run_old("pkg", "install", "t/web").returncode == 0


@contextmanager
def old_depot(
    command: list[str], env: Mapping[str, str], directory: Path, *options: str
) -> Iterator[str]:
    """Run a depot of the old release, and yield its URL."""
    log = directory / "old-depot.log"
    with log.open("wb") as out:
        process = subprocess.Popen(
            [*command, "depot", "serve", "--port=0", *options],
            env={**os.environ, **env},
            stdout=out,
            stderr=out,
        )
    try:
        until("the old depot serves", lambda: re.search(r"http://[\w.:]+", log.read_text()))
        match = re.search(r"http://[\w.:]+", log.read_text())
        assert match is not None
        yield match[0]
    finally:
        process.terminate()
        process.wait(timeout=60)


def test_upload_to_an_older_depot_uses_the_habitat_format(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """If only Stead's format is available, the error suggests the conversion command."""
    program, env = (
        write_python_wrapper(first_release, tmp_path / "python"),
        {"STEAD_ROOT": str(tmp_path / "root")},
    )
    run_old = make_runner(program, env)
    token = json.loads(run_old("depot", "token", "create", "--account=me", "--json").stdout)[
        "token"
    ]
    KeyCache(Root(tmp_path / "root").keys).store(KEY.public)
    with (
        old_depot([program, *STEAD], env, tmp_path) as url,
        depot(tmp_path / "bench") as depot_server,
    ):
        run_new = make_runner(
            sys.executable, {**depot_server.env, "STEAD_DEPOT_URL": url, "STEAD_TOKEN": token}
        )
        assert run_new("origin", "create", "t").returncode == 0
        depot_server.publish(FIRST, both=True)
        name = Ident.parse(FIRST).archive_name(str(host_target()))
        # The results are the same once the depot already has the package.
        for _ in range(2):
            refused = run_new("pkg", "upload", str(depot_server.build_root.path / "stead" / name))
            assert refused.returncode == 3  # Invalid input
            assert (
                f"stead pkg convert {depot_server.build_root.path / 'stead' / name} DIR "
                "--format habitat" in refused.stderr
            )
            result = run_new(
                "pkg",
                "upload",
                str(depot_server.build_root.path / name),
                "--channel=stable",
                "--json",
            )
            assert result.returncode == 0, result.stderr
            assert json.loads(result.stdout)[0]["formats"] == ["habitat"]
        run_on_host = make_runner(sys.executable, {**env, "STEAD_DEPOT_URL": url})
        assert run_on_host("pkg", "install", "t/web").returncode == 0


def test_depot_downgrade_and_upgrade_keeps_both_formats(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    with depot(tmp_path / "depot") as depot_server:
        depot_server.publish(FIRST, both=True)
    program, data = (
        write_python_wrapper(first_release, tmp_path / "python"),
        f"--data={tmp_path / 'depot' / 'data'}",
    )
    run_old, run_new = make_runner(program, {}), make_runner(sys.executable, {})
    assert run_old("depot", "verify", data).returncode == 0
    with old_depot([program, *STEAD], {}, tmp_path, data):
        pass
    result = run_new("depot", "verify", data, "--json")
    assert result.returncode == 0, result.stdout
    # The depot still stores one file for each format.
    assert len(list((tmp_path / "depot" / "data" / "blobs").glob("*/*"))) == 2
