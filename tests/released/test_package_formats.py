"""Stead's package format among hosts, clients and depots of the released version, which do not know
it.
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
from tests.support.released.releases import STEAD, first_release, python_for  # noqa: F401  the fixture
from tests.support.supervisor.real_depot import KEY, depot
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

FIRST, SECOND = (f"t/web/1.0/2026010100000{number}" for number in (1, 2))
OPTIONS = {
    "strategy": "rolling",
    "condition": "track-channel",
    "policy": {"min_healthy_time": "0.5s", "deadline": "60s"},
}

Run = Callable[..., subprocess.CompletedProcess[str]]


def runner(program: str, env: Mapping[str, str]) -> Run:
    """Runs commands of one version."""
    kept = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }

    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        command = [program, *STEAD, *arguments]
        return subprocess.run(
            command, env={**kept, **env}, capture_output=True, text=True, timeout=120, check=False
        )

    return run


def test_a_group_of_old_and_new_hosts_completes_a_rollout(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """Each installs the format that it reads, whichever of them asks the depot for the group."""
    old_stead = (python_for(first_release, tmp_path / "python"), *STEAD)
    with depot(tmp_path / "depot") as place, ExitStack() as stack:
        place.publish(FIRST, both=True)
        port = free_port()
        hosts: dict[str, Supervised] = {}
        for name, stead in (("old", old_stead), ("new", ())):
            root = Root(tmp_path / name)
            place.trusted_by(root)
            ring = [
                f"--listen-gossip=127.0.0.1:{free_port() if hosts else port}",
                *([f"--peer=127.0.0.1:{port}"] if hosts else []),
            ]
            options = [
                "--own-user",
                "--no-mdns",
                "--http-disable",
                "--update-period=1",
                f"--url={place.url}",
            ]
            hosts[name] = host = stack.enter_context(supervised(root, *ring, *options, stead=stead))
            host.until(
                "it is in the ring",
                lambda host=host: host.ask("ring status")["counts"]["alive"] == len(hosts),
            )
            host.load("t/web", wait_s=0, url=place.url, **OPTIONS)
        for release in (FIRST, SECOND):
            if release == SECOND:
                place.publish(SECOND, both=True)
            ready = ("ready", release)
            for host in hosts.values():
                host.until(
                    f"it runs {release}",
                    lambda host=host, ready=ready: (
                        (host.row("web")["state"], host.row("web")["release"]) == ready
                    ),
                )
            artifact = Ident.parse(release).archive_name(str(host_target()))
            begins = {
                name: (host.root.artifacts / artifact).read_bytes()[:6]
                for name, host in hosts.items()
            }
            assert begins == {"old": b"HART-1", "new": b"HART-2"}
        hosts["new"].until(
            "the rollout is done",
            lambda: hosts["new"].ask("deploy status", group="web.default")["result"] == "done",
        )


def test_an_older_client_says_what_to_do(first_release: Path, tmp_path: Path) -> None:  # noqa: F811
    """It shows what the depot says about a release that is there in Stead's format only, and that
    works.
    """
    with depot(tmp_path / "depot") as place:
        parsed = lay_package(place.bench, FIRST, metafiles={"RELOCATABLE": "yes\n"})
        place.stead("pkg", "upload", str(place.pack_in_stead(parsed)), "--channel", "stable")
        root = Root(tmp_path / "host")
        place.trusted_by(root)
        old = runner(
            python_for(first_release, tmp_path / "python"),
            {**place.env, "STEAD_ROOT": str(root.path)},
        )
        for wanted in ("t/web", FIRST):
            refused = old("pkg", "install", wanted)
            assert refused.returncode == 3
            assert (
                "is published only in Stead's package format, which this client does not support"
                in refused.stderr
            )
            assert (
                "stead pkg convert FILE DIR --format habitat, then stead pkg upload DIR/FILE"
                in refused.stderr
            )
        place.stead(
            "pkg",
            "convert",
            str(place.pack_in_stead(parsed)),
            str(root.path),
            "--format",
            "habitat",
        )
        place.stead("pkg", "upload", str(root.path / parsed.archive_name(str(host_target()))))
        assert old("pkg", "install", "t/web").returncode == 0


@contextmanager
def old_depot(
    run: list[str], env: Mapping[str, str], directory: Path, *options: str
) -> Iterator[str]:
    """A depot of the released version; its URL."""
    log = directory / "old-depot.log"
    with log.open("wb") as out:
        process = subprocess.Popen(
            [*run, "depot", "serve", "--port=0", *options],
            env={**os.environ, **env},
            stdout=out,
            stderr=out,
        )
    try:
        until("the old depot serves", lambda: re.search(r"http://[\w.:]+", log.read_text()))
        found = re.search(r"http://[\w.:]+", log.read_text())
        assert found is not None
        yield found[0]
    finally:
        process.terminate()
        process.wait(timeout=60)


def test_an_older_depot_gets_the_format_that_it_reads(first_release: Path, tmp_path: Path) -> None:  # noqa: F811
    """An upload of both succeeds, and one of Stead's alone names the command for the other one."""
    program, env = (
        python_for(first_release, tmp_path / "python"),
        {"STEAD_ROOT": str(tmp_path / "root")},
    )
    old = runner(program, env)
    token = json.loads(old("depot", "token", "create", "--account=me", "--json").stdout)["token"]
    KeyCache(Root(tmp_path / "root").keys).store(KEY.public)
    with old_depot([program, *STEAD], env, tmp_path) as url, depot(tmp_path / "bench") as place:
        new = runner(sys.executable, {**place.env, "STEAD_DEPOT_URL": url, "STEAD_TOKEN": token})
        assert new("origin", "create", "t").returncode == 0
        place.publish(FIRST, both=True)
        name = Ident.parse(FIRST).archive_name(str(host_target()))
        for _ in range(2):
            refused = new("pkg", "upload", str(place.bench.path / "stead" / name))
            assert refused.returncode == 3
            assert (
                f"stead pkg convert {place.bench.path / 'stead' / name} DIR --format habitat"
                in refused.stderr
            )
            both = new("pkg", "upload", str(place.bench.path / name), "--channel=stable", "--json")
            assert both.returncode == 0, both.stderr
            assert json.loads(both.stdout)[0]["formats"] == ["habitat"]
        host = runner(sys.executable, {**env, "STEAD_DEPOT_URL": url})
        assert host("pkg", "install", "t/web").returncode == 0


def test_an_older_depot_opens_the_data_and_gives_it_back(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
) -> None:
    """A depot can go back to the released version and come forward again, with both files of each
    release.
    """
    with depot(tmp_path / "depot") as place:
        place.publish(FIRST, both=True)
    program, data = (
        python_for(first_release, tmp_path / "python"),
        f"--data={tmp_path / 'depot' / 'data'}",
    )
    old, new = runner(program, {}), runner(sys.executable, {})
    assert old("depot", "verify", data).returncode == 0
    with old_depot([program, *STEAD], {}, tmp_path, data):
        pass
    checked = new("depot", "verify", data, "--json")
    assert checked.returncode == 0, checked.stdout
    assert len(list((tmp_path / "depot" / "data" / "blobs").glob("*/*"))) == 2
