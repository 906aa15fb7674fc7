"""The current code runs the fleet that an earlier release has stored.

tests/support/released/fleet.py describes the fleet, and records it.
"""

import json
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import EXIT_DIFFERS, ServiceError
from tests.support import forked
from tests.support.ports import free_port
from tests.support.released.fleet import SERVICES, read_starts
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.released.stored import extract, matches, set_clock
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
            plan = json.loads(
                run(root, "apply", str(file), "--dry-run", "--json", code=EXIT_DIFFERS)
            )
            assert plan["steps"] == []

        run(roots["h1"], "apply", str(file), code=ServiceError.exit_code)

        assert matches(read_status(roots["h1"]), STATUS)
        assert read_all_starts() == expected_starts
