"""Tests for running several named services from one package, and for service start order.

The status field `data` holds a warning about the service's data, or None. `because` explains the
state, and an error's `next` is the suggested next step.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hart.file_list import files_list
from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError
from tests.support.errors import raises_error
from tests.support.supervisor.real_supervisor import SERVICE_TOML, config_template, install_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
GATE = 'test -e "{{pkg.svc_data_path}}/open" && ' + SERVICE_TOML.split("'")[1]
GATED = f"[ready]\nexec = '{GATE}'\ninterval_s = 0.05\n"  # Ready once the file data/open exists.


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_instances_have_their_own_directories_configuration_and_group(root: Root) -> None:
    """The two services also stay separate after a supervisor restart."""
    extra_fields = (
        ', "group": "{{svc.service}}.{{svc.group}}", "data": "{{pkg.svc_data_path}}", "pid": '
        '"{{pkg.svc_pid_file}}"'
    )
    install_package(root, WEB, files={"config/service.json": config_template(extra_fields)})
    for name in ("web-a", "web-b"):
        path = root.user_config(name)
        path.parent.mkdir(parents=True)
        path.write_text(f'word = "{name}"\n')
    with simulated(root) as host:
        rows = [host.load("t/web", name=name) for name in ("web-a", "web-b")]
        assert [(row["service"], row["group"], row["ready"]) for row in rows] == [
            ("web-a", "web-a.default", True),
            ("web-b", "web-b.default", True),
        ]
        rendered = (root.service("web-b") / "config" / "service.json").read_text()
        assert '"web-b.default"' in rendered
        assert f'"{root.service("web-b")}/data"' in rendered
        assert [host.recorded_events(name) for name in ("web-a", "web-b")] == [
            ["start web-a"],
            ["start web-b"],
        ]
        assert not root.service("web").exists()
        with pytest.raises(ConflictError, match="web-a is already loaded"):
            host.load("t/web", name="web-a")
        with raises_error("format", thing="service name '../a'"):
            host.load("t/web", name="../a")
        with pytest.raises(NotFoundError, match="services that run this package: web-a, web-b"):
            host.send_command("stop", name="t/web")
        # Reconfiguring and unloading web-a leaves web-b untouched.
        host.apply("web-a.default", 1, 'word = "third"\n')
        host.until(
            "web-a has restarted", lambda: host.recorded_events("web-a")[-1] == "start third"
        )
        host.kill_supervisor()
        for row in rows:
            host.until_state(row["service"], "ready")
        assert host.service_status("web-b")["pid"] == rows[1]["pid"]
        host.send_command("unload", name="web-a")
        host.until(
            "only web-b remains",
            lambda: [row["service"] for row in host.send_command("status")] == ["web-b"],
        )
        assert host.recorded_events("web-b") == ["start web-b"]


def install_with_data_link(root: Root, ident: str, owner: str, **options: Any) -> None:
    """Install a package that has a symlink into `owner`'s data, as `stead plan init` generates."""
    link = root.package(install_package(root, ident, **options)) / "app" / "orders.db"
    link.parent.mkdir()
    link.symlink_to(root.service(owner) / "data" / "orders.db")


def test_a_second_instance_never_writes_into_the_data_of_the_first(root: Root) -> None:
    """The package's symlinks point to one service, so a second one requires `share_data`."""
    install_with_data_link(root, WEB, "web")
    install_package(
        root, "t/tool/1.0/20260101000000", metafiles={"DEPS": f"{WEB}\n", "TDEPS": f"{WEB}\n"}
    )
    install_package(
        root,
        "t/site/1.0/20260101000000",
        files={"bundle.toml": '[service.one]\nident = "t/web"\n', "hooks/run": ""},
    )
    with simulated(root) as host:
        assert host.load("t/web", group="blue")["data"] is None
        # Every way to start a second instance is refused: directly, through a dependent package, as
        # a job, in a bundle of services, and from a spec.
        message = "would write to the data of service web: app/orders.db in t/web"
        for ident in ("t/web", "t/tool"):
            with pytest.raises(ConflictError, match=message) as caught:
                host.load(ident, name="second")
            assert 'name = "second"' in caught.value.next
        with pytest.raises(ConflictError, match=message):
            host.send_command("run once", ident="t/web", id="a" * 16, options={"name": "second"})
        with pytest.raises(ConflictError, match=message):
            host.send_command("load", ident="t/site")
        spec = 'ident = "t/web"\nname = "second"\n'
        for command in ("load check", "load"):
            with pytest.raises(ConflictError, match=message):
                host.send_command(command, spec=spec)
        assert [row["service"] for row in host.send_command("status")] == ["web"]
        assert (
            "writes to the data of service web"
            in host.load("t/web", name="second", share_data=True)["data"]
        )
        host.load("t/tool")


def test_service_already_sharing_data_keeps_running_with_warning(root: Root) -> None:
    """Older Stead versions allowed such a load. An update that would start sharing is refused."""
    install_package(root, WEB)
    with simulated(root) as host:
        row = host.load("t/web", name="second")
        assert row["data"] is None
        install_with_data_link(root, "t/web/1.1/20260101000000", "web")
        host.load("t/web", name="second", force=True, wait_s=0)
        host.until(
            "the update is refused",
            lambda: (
                "would write to the data of service web"
                in (host.service_status("second")["update"] or "")
            ),
        )
        assert host.until_state("second", "ready")["release"] == WEB
        # Make the running release share the data, as if an older version had loaded it.
        link = root.package(Ident.parse_full(WEB)) / "orders.db"
        link.symlink_to(root.service("web") / "data" / "orders.db")
        host.kill_supervisor()
        host.until(
            "the status shows the warning",
            lambda: (
                "writes to the data of service web" in (host.service_status("second")["data"] or "")
            ),
        )
        assert host.load("t/web/1.1", name="second", force=True)["ready"], (
            "existing sharing is allowed"
        )


def test_update_warns_about_files_left_in_old_release(root: Root) -> None:
    """Files that a program wrote next to its code stay there. Deleting them clears the warning."""
    old = install_package(root, WEB)
    release = root.package(old)
    (release / "FILES").write_bytes(files_list(release, f"/hab/pkgs/{old}"))
    with simulated(root) as host:
        assert host.load("t/web")["data"] is None
        (release / "orders.db").write_text("orders")
        install_package(root, "t/web/1.1/20260101000000")
        row = host.load("t/web", force=True)
        assert (row["release"], row["data"]) == (
            "t/web/1.1/20260101000000",
            f"started without the files that {old} wrote to its package directory: orders.db",
        )
        host.kill_supervisor()
        host.until_state("web", "ready")
        assert host.service_status("web")["data"]
        (release / "orders.db").unlink()
        assert host.service_status("web")["data"] is None


def test_service_starts_after_its_dependencies_and_stops_before_them(root: Root) -> None:
    """`after` waits for a dependency to start, and `requires_ready` waits until it is ready."""
    install_package(root, WEB)
    install_package(root, "t/db/1.0/20260101000000", files={"service.toml": GATED})
    with simulated(root) as host:
        row = host.load("t/web", wait_s=0, requires_ready=["db"])
        host.until(
            "the status names the dependency",
            lambda: (
                "is waiting for db, which is not loaded" in host.service_status("web")["because"]
            ),
        )
        host.load("t/web", name="later", wait_s=20, after=["db"])
        assert host.service_status("later")["ready"], (
            "`after` must ignore services that are not loaded"
        )
        host.load("t/db", wait_s=0)
        host.until(
            "the status names the dependency",
            lambda: (
                "is waiting for db to be ready: it is starting"
                in host.service_status("web")["because"]
            ),
        )
        with pytest.raises(
            ConflictError, match="service db would wait for itself: db after web after db"
        ):
            host.load("t/db", force=True, after=["web"])
        (root.service("db") / "data" / "open").touch()
        host.until_state("web", "ready")
        assert row["service"] == "web"
        host.stop_all()
    lines = [
        line for line in (root.sup / "journal.jsonl").read_text().splitlines() if '"down"' in line
    ]
    stop_order = [
        next(name for name in ("web", "later", "db") if f'"{name}"' in line) for line in lines
    ]
    assert stop_order[-1] == "db"
