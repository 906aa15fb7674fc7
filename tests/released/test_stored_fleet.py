"""The current code runs the fleet that an earlier release has stored.

tests/support/released/fleet.py describes the fleet of three hosts, and records it.
tests/support/released/fleet_data.py describes the fleet with data and backups.
"""

import json
import shutil
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import pytest

from hart.root import Root
from stead.apply.backup_keys import derive_service_key
from steadlib.errors import EXIT_DIFFERS, ConflictError, ServiceError
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.restic import Repository
from supervisor.backups.restore_choice import rank_backup
from supervisor.fleet.data.directory_mark import read_mark
from tests.support import forked
from tests.support.ports import free_port
from tests.support.released.fleet import SERVICES, keep_former_defaults, read_starts
from tests.support.released.fleet_data import DATA_ARCHIVES, FILES, SETTINGS, extract_with_marks
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.released.stored import allow_isolation, extract, matches, set_clock
from tests.support.supervisor.real_supervisor import run_supervisor
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
STATUS = {
    "groups": [
        {"group": "db.default", "declared": 2, "healthy": 2, "drift": [], "matches": True},
        {"group": "web.default", "declared": 3, "healthy": 3, "matches": False},
    ],
    "undeclared": [],
    "history": {"in_any_order": [{"revision": 1}, {"revision": 2, "services": ["web"]}]},
}


def run(root: Root, *arguments: str, code: int = 0) -> str:
    result = forked.stead(*arguments, f"--root={root.path}")
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout


def read_status(root: Root) -> dict[str, object]:
    return json.loads(run(root, "fleet", "status", "--json"))


@pytest.mark.parametrize(
    "file", sorted(RECORDINGS_DIR.glob("fleet-*.toml")), ids=lambda path: path.stem
)
def test_a_stored_fleet_starts_and_its_file_changes_nothing(file: Path, tmp_path: Path) -> None:
    """Each service starts once, with its configuration, its secret and its last good spec."""
    extract(file.with_suffix(".tar.xz"), tmp_path)
    roots = {name: Root(tmp_path / name) for name in SERVICES}
    (completed := tmp_path / "fleet.toml").write_text(keep_former_defaults(file.read_text()))
    addresses = {name: f"127.0.0.1:{free_port()}" for name in SERVICES}

    def read_all_starts() -> dict[tuple[str, str], list[str]]:
        return {
            (name, service): read_starts(root, service)
            for name, root in roots.items()
            for service in SERVICES[name]
        }

    expected_starts = {key: [*starts, starts[-1]] for key, starts in read_all_starts().items()}
    recorded_at = datetime.fromisoformat((tmp_path / "recorded_at").read_text())
    with set_clock(recorded_at), ExitStack() as stack:
        for name, root in roots.items():
            options = ["--own-user", "--no-mdns", "--http-disable", f"--hostname={name}"]
            options += [f"--listen-gossip={addresses[name]}", f"--peer={addresses['h1']}"]
            stack.enter_context(run_supervisor(root, *options))
        for name, root in roots.items():
            until(
                f"{name} reports the stored fleet",
                lambda root=root: matches(read_status(root), STATUS),
                interval_s=0.5,
                details=lambda root=root: read_status(root),
            )
            run(root, "apply", str(file), "--dry-run", code=ConflictError.exit_code)
            plan = json.loads(
                run(root, "apply", str(completed), "--dry-run", "--json", code=EXIT_DIFFERS)
            )
            changes = [
                (step["subject"], change["key"])
                for step in plan["steps"]
                for change in step["changes"]
            ]
            assert changes == [("db", "separate-data"), ("web", "separate-data")]
            restarts = {step["subject"]: step["hosts"] for step in plan["steps"]}
            assert restarts == {"defaults": [], "db": [], "web": []}

        run(roots["h1"], "apply", str(completed), code=ServiceError.exit_code)

        expected = {"groups": STATUS["groups"], "undeclared": []}
        until(
            "the services have their first backups",
            lambda: matches(read_status(roots["h1"]), expected),
            interval_s=0.5,
            details=lambda: read_status(roots["h1"]),
        )
        assert read_all_starts() == expected_starts


@pytest.mark.parametrize("archive", DATA_ARCHIVES, ids=lambda path: path.stem)
def test_a_stored_fleet_recognizes_its_data(archive: Path, tmp_path: Path) -> None:
    """The service starts on the restored data. The test's network has no route to the bucket."""
    extract_with_marks(archive, tmp_path)
    root = Root(tmp_path / "root")
    service = root.service("uploads")
    if not read_mark(service / "data").is_supported:
        pytest.skip("the file system has no extended attributes")
    (service / "var/settings").unlink()
    generation = read_mark(service / "data").number
    assert generation
    status = {
        "groups": [{"group": "uploads.default", "healthy": 1}],
        "history": [{"revision": 1, "services": ["uploads"]}],
        "data": [{"service": "uploads", "has_data": True, "generation": generation}],
    }
    recorded_at = datetime.fromisoformat((tmp_path / "recorded_at").read_text())
    options = ("--no-mdns", "--http-disable", "--hostname=web2", "--sys-ip-address=127.0.0.1")
    with allow_isolation(tmp_path), set_clock(recorded_at), run_supervisor(root, *options):
        until(
            "the host reports the stored fleet",
            lambda: matches(read_status(root), status),
            interval_s=0.5,
            details=lambda: read_status(root),
        )
        assert (service / "var/settings").read_text() == SETTINGS
    assert {path.name: path.read_text() for path in (service / "data").iterdir()} == FILES


@pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")
@pytest.mark.parametrize("archive", DATA_ARCHIVES, ids=lambda path: path.stem)
def test_the_fleets_key_opens_its_backups(archive: Path, tmp_path: Path) -> None:
    """Rebuilding the fleet needs a host: see tests/e2e/projects/test_fleet_recovery.py."""
    extract_with_marks(archive, tmp_path)
    repository = Repository(
        program=Path(str(shutil.which("restic"))),
        address=str(tmp_path / "bucket/shop.fleet/uploads"),
        password=derive_service_key((tmp_path / "backup.key").read_text().strip(), "uploads"),
        project_dir=tmp_path,
    )
    newest = max(repository.list_snapshots(), key=rank_backup)
    (work_dir := tmp_path / "work").mkdir()
    root = repository.download(newest.id, Path("/hab"), work_dir, DiskGuard(work_dir))
    assert {path.name: path.read_text() for path in root.rglob("*.png")} == FILES
