"""Tests for rolling a service back to the last release and settings that worked on its host.

The change can come from `svc load`, `stead apply`, a bundle (a package that lists services) or an
edited spec file, which says what a service should run.
"""

from __future__ import annotations

from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.supervisor.operator import Operator
from tests.support.supervisor.real_supervisor import (
    RUN,
    RealSupervisor,
    install_package,
    run_supervisor,
)
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

V1, V2, V3 = (f"t/web/1.{number}/2026010{number + 1}000000" for number in range(3))
CRASHES = {"hooks/run": "#!/bin/sh\necho 'no module named flask' >&2\nexit 9\n"}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    """A supervisor whose service `web` runs the first release."""
    root = Root(tmp_path / "root")
    install_package(root, V1)
    with simulated(root, in_ring=True) as supervisor:
        supervisor.load("t/web")
        yield supervisor


@pytest.fixture
def real_host(tmp_path: Path) -> Iterator[RealSupervisor]:
    """Yield a real supervisor whose service `web` runs the first release."""
    root = Root(tmp_path / "root")
    install_package(root, V1)
    with run_supervisor(root) as supervisor:
        supervisor.load("t/web")
        yield supervisor


def is_serving_v1(host: Operator) -> bool:
    row = host.service_status("web")
    return (row["release"], row["ready"]) == (V1, True)


@pytest.mark.parametrize("strategy", ["none", "at-once"])
@pytest.mark.parametrize("ident", ["t/web", V2])
def test_a_loaded_release_that_fails_is_rolled_back(
    host: SimulatedSupervisor, strategy: str, ident: str
) -> None:
    """The command reports the rollback and returns once the old release serves again."""
    host.load("t/web", force=True, strategy=strategy)
    install_package(host.root, V2, files=CRASHES)
    with pytest.raises(ServiceError, match="rolled back") as caught:
        host.load(ident, force=True)
    assert V2 in str(caught.value)
    assert "exited with code 9" in str(caught.value)
    assert is_serving_v1(host)
    # `present` returns the current specs. This one must not name the failed release.
    assert host.send_command("present")["services"]["web"].splitlines()[0] == 'ident = "t/web"'


def test_a_release_that_fails_later_is_rolled_back_by_the_next_supervisor(
    host: SimulatedSupervisor,
) -> None:
    """The load has already succeeded, but the health-check period continues after a crash."""
    install_package(host.root, V2)
    assert host.load("t/web", force=True)["release"] == V2
    host.kill_supervisor()
    install_package(host.root, V2, files=CRASHES)
    host.exit("web", code=9)
    host.until("the first release serves again", lambda: is_serving_v1(host))


def test_two_bad_releases_in_a_row_roll_back_to_good_one(host: SimulatedSupervisor) -> None:
    """V2 serves briefly before V3 replaces it, which does not make V2 a good release."""
    host.until(
        "V1 is recorded as stable",
        lambda: "steady_release" in (host.settings.records_dir / "web.toml").read_text(),
    )
    install_package(
        host.root,
        V2,
        files={"hooks/run": "#!/bin/sh\nsleep 2\nkill -KILL $$\n", "service.toml": ""},
    )
    assert host.load("t/web", force=True)["release"] == V2
    install_package(host.root, V3, files=CRASHES)
    host.load("t/web", force=True, wait_s=0)
    host.until("the first release serves again", lambda: is_serving_v1(host))
    assert host.recorded_events("web")[-1] == "start first"


def test_an_edited_spec_file_that_fails_is_replaced_by_the_last_good_one(
    host: SimulatedSupervisor,
) -> None:
    """The failed spec is saved as `.spec.failed`, and is not retried if it is written again."""
    install_package(host.root, V2, files=CRASHES)
    spec = host.settings.specs_dir / "web.spec"
    good_spec = spec.read_text()
    bad_spec = good_spec.replace('ident = "t/web"', f'ident = "{V2}"')
    spec.write_text(bad_spec)
    host.until(
        "the spec is restored", lambda: spec.read_text() == good_spec and is_serving_v1(host)
    )
    assert spec.with_suffix(".spec.failed").read_text() == bad_spec
    starts = host.recorded_events("web").count("start first")
    spec.write_text(bad_spec)
    host.until(
        "the spec is reported as ignored",
        lambda: (
            "previously failed with these settings" in str(host.service_status("web")["spec_error"])
        ),
    )
    assert host.recorded_events("web").count("start first") == starts
    assert is_serving_v1(host)


@pytest.mark.slow
def test_settings_that_break_service_are_rolled_back(real_host: RealSupervisor) -> None:
    """The release and settings that do not affect the process, such as the channel, are kept."""
    install_package(
        real_host.root,
        V1,
        files={"hooks/run": RUN.replace("exec ", 'test "$(ulimit -n)" -ge 64 || exit 9\nexec ', 1)},
    )
    with pytest.raises(ServiceError, match="rolled back"):
        real_host.load("t/web", force=True, limits=["nofile=32"], channel="dev")
    assert is_serving_v1(real_host)
    text = real_host.send_command("present")["services"]["web"]
    # The limit is rolled back, and the channel is kept.
    assert ("nofile" in text, 'channel = "dev"' in text) == (False, True)


def test_releases_from_apply_and_from_bundle_are_rolled_back(host: SimulatedSupervisor) -> None:
    install_package(host.root, V2, files=CRASHES)
    # `stead apply` sends a whole spec.
    document = host.send_command("present")["services"]["web"].replace(
        'ident = "t/web"', f'ident = "{V2}"'
    )
    with pytest.raises(ServiceError, match="rolled back"):
        host.send_command("load", spec=document, wait_s=20)
    host.send_command("unload", name="web")
    # Load a bundle that lists V1, and then update it to one that lists V2.
    for number, release in enumerate((V1, V2)):
        bundle = {"bundle.toml": f'[service.web]\nident = "{release}"\n'}
        install_package(
            host.root,
            f"t/shop/1.0/2026010{number + 1}000000",
            files={"hooks/run": "", "service.toml": ""},
            metafiles=bundle,
        )
        if release == V1:
            host.load("t/shop")
    with pytest.raises(ServiceError, match="rolled back"):
        host.load("t/shop", force=True)
    assert is_serving_v1(host)


def test_release_from_successful_rollout_becomes_rollback_target(host: SimulatedSupervisor) -> None:
    install_package(host.root, V2)
    host.send_command(
        "deploy start",
        group="web.default",
        release=V2,
        policy={"min_healthy_time": "1s"},
        wait_s=30,
    )
    install_package(host.root, V3, files=CRASHES)
    with pytest.raises(ServiceError, match=f"rolled back to {V2}"):
        host.load("t/web", force=True)


def test_load_with_rolling_strategy_keeps_release_and_suggests_rollout(
    host: SimulatedSupervisor,
) -> None:
    """With the rolling strategy, a host never updates independently of its group."""
    install_package(host.root, V2)
    assert host.load("t/web", force=True, strategy="rolling")["release"] == V1
    assert (
        host.progress_messages[-1]
        == f"{V2} is also installed; to start it: stead rollout start web.default --release {V2}"
    )


def test_failed_first_load_suggests_older_installed_release(tmp_path: Path) -> None:
    """The suggested command contains the fully qualified package identifier."""
    root = Root(tmp_path / "root")
    install_package(root, V1)
    install_package(root, V2, files=CRASHES)
    with (
        simulated(root, in_ring=True) as host,
        pytest.raises(ServiceError, match="exited with code 9") as caught,
    ):
        host.load("t/web")
    assert f"stead svc load {V1} --force" in (caught.value.next or "")


def test_service_keeps_running_until_release_in_edited_spec_is_installed(
    host: SimulatedSupervisor,
) -> None:
    spec, pid = host.settings.specs_dir / "web.spec", host.service_status("web")["pid"]
    spec.write_text(
        f'bldr_url = "http://127.0.0.1:1"\n{spec.read_text()}'.replace('"t/web"', f'"{V2}"')
    )
    host.until(
        "the status explains the wait",
        lambda: f"until {V2} is installed" in host.service_status("web")["because"],
    )
    assert (host.service_status("web")["pid"], host.service_status("web")["ready"]) == (pid, True)
    install_package(host.root, V2)
    host.until(
        "the next release serves",
        lambda: (
            (host.service_status("web")["release"], host.service_status("web")["ready"])
            == (V2, True)
        ),
    )


class UnauthorizedHandler(BaseHTTPRequestHandler):
    """A depot (package server) or proxy that rejects every request with status 401."""

    def do_GET(self) -> None:
        self.send_error(401)

    def log_message(self, *_: object) -> None: ...


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rejects", "message"), [(False, "no depot is listening"), (True, "requires a token")]
)
def test_depot_failure_does_not_roll_back_edited_settings(
    real_host: RealSupervisor, rejects: bool, message: str
) -> None:
    """The settings are not at fault, so they apply as soon as the missing release is available."""
    spec, package = (
        real_host.settings.specs_dir / "web.spec",
        real_host.root.package(Ident.parse_full(V1)),
    )
    with HTTPServer(("127.0.0.1", 0), UnauthorizedHandler, bind_and_activate=False) as depot:
        depot.server_bind()
        if rejects:
            depot.server_activate()
            Thread(target=depot.serve_forever, daemon=True).start()
        edited = (
            f'bldr_url = "http://127.0.0.1:{depot.server_port}"\n{spec.read_text()}\n[limits]\n'
            "nofile = 99\n"
        )
        package.rename(package.with_name("away"))
        spec.write_text(edited)
        real_host.until(
            "the status explains the wait", lambda: message in str(real_host.service_status("web"))
        )
        package.with_name("away").rename(package)
        real_host.until("the service is ready again", lambda: is_serving_v1(real_host))
        if rejects:
            depot.shutdown()
    assert spec.read_text() == edited
    assert not spec.with_suffix(".spec.failed").exists()
