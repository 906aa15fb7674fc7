"""A move or a restore that fails at any step leaves the data intact, and can be repeated.

Each run of restic is a *step*. A wrapper holds the chosen step once restic has finished, so that
the fault strikes before Stead has seen the result.
"""

import subprocess
from contextlib import contextmanager, suppress
from itertools import count

import pytest

from steadlib.errors import SteadError, UnavailableError
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.data_fleet import start_data_fleet

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]
RESTORE = ("fleet", "restore", "--yes")
WRAPPER = """#!/bin/sh
PATH=/usr/bin:/bin
{restic} "$@"
code=$?
if [ -e {gate}/steps ]; then
  echo >>{gate}/calls
  if [ "$(wc -l <{gate}/calls)" = "$(cat {gate}/steps)" ]; then
    touch {gate}/held
    while [ -e {gate}/steps ]; do sleep 0.1; done
  fi
fi
exit $code
"""


@pytest.fixture
def fleet(tmp_path):
    with start_data_fleet(tmp_path, "uploads") as fleet:
        program = tmp_path / "bin/restic"
        script = WRAPPER.format(restic=program.resolve(), gate=tmp_path / "gate")
        program.unlink()
        program.write_text(script)
        program.chmod(0o755)
        (tmp_path / "gate").mkdir()
        yield fleet


@contextmanager
def holding(fleet, step, *arguments):
    """Yield a command that has reached the step, or None if it has succeeded with fewer steps."""
    gate = fleet.base / "gate"
    (gate / "steps").write_text(str(step))
    with fleet.start_command(*arguments) as command:
        try:
            fleet.until(
                "the step is reached",
                lambda: (gate / "held").exists() or command.poll() is not None,
            )
            assert command.returncode in (None, 0), fleet.describe()
            yield command if command.returncode is None else None
        finally:
            command.kill()
            command.wait()
            for path in gate.iterdir():
                path.unlink()


@pytest.mark.parametrize("victim", ["source", "target"])
def test_a_move_survives_a_power_failure_at_each_step(fleet, victim):
    del fleet.file["fleet"]["backup-to"]
    fleet.add_host(0)
    fleet.add_host(1, "files")
    fleet.add_host(2)
    fleet.apply()
    source, target = 1, 2
    with fleet.writing("uploads"):
        fleet.await_data("uploads")
        for step in count(1):
            fleet.file["hosts"] |= {f"h{source}": [], f"h{target}": ["files"]}
            before = set(fleet.acknowledged["uploads"])
            number = source if victim == "source" else target
            with holding(fleet, step, "apply", fleet.write_file(), "--yes") as command:
                if command is None:
                    break
                fleet.crash(number)
            assert before <= fleet.list_uploads(source)
            fleet.boot(number)
            fleet.until_all("see each other", fleet.sees_all_hosts)
            fleet.apply()
            fleet.await_writes("uploads")
            assert set(fleet.acknowledged["uploads"]) <= fleet.list_uploads(target)
            source, target = target, source
    assert step > 5


def run_restore(fleet):
    with fleet.start_command(*RESTORE) as command:
        return command.wait(240)


def start_with_backup(fleet):
    """Return the uploads that are in the newest backup, and those that the host has."""
    fleet.add_host(0, "files")
    fleet.apply()
    with fleet.writing("uploads"):
        fleet.await_backup("uploads")
    fleet.command("fleet", "backup")
    saved = fleet.list_uploads(0)
    fleet.upload(next(fleet.numbers))
    return saved, fleet.list_uploads(0)


@pytest.mark.parametrize("victim", ["command", "host"])
def test_a_restore_survives_an_interruption_at_each_step(fleet, victim):
    saved, current = start_with_backup(fleet)
    for step in count(1):
        with holding(fleet, step, *RESTORE) as command:
            if command is None:
                break
            if victim == "host":
                fleet.crash(0)
                assert command.wait(60) == UnavailableError.exit_code
            else:
                command.kill()
        if victim == "host":
            fleet.boot(0)
        else:  # The host continues, and refuses another restore meanwhile.
            fleet.until("a restore succeeds", lambda: run_restore(fleet) == 0)
        fleet.until("it serves", lambda: fleet.service_status(0)["state"] == "ready")
        assert fleet.list_uploads(0) in (saved, current)
    fleet.command(*RESTORE)
    assert fleet.list_uploads(0) == saved
    assert step > 2


def test_a_damaged_repository_or_a_full_disk_changes_nothing(fleet):
    (disk := fleet.root(0).path).mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "disk", disk], check=True)
    fleet.stack.callback(subprocess.run, ["umount", "--lazy", disk], check=True)
    saved, current = start_with_backup(fleet)
    pid = fleet.service_status(0)["pid"]

    def require_failure():
        assert run_restore(fleet) not in (0, SteadError.exit_code)
        assert (fleet.list_uploads(0), fleet.service_status(0)["pid"]) == (current, pid)

    packs = {path: path.read_bytes() for path in fleet.base.glob("backups/*/uploads/data/*/*")}
    for path, content in packs.items():
        path.write_bytes(bytes(len(content)))
    require_failure()
    for path, content in packs.items():
        path.write_bytes(content)

    with suppress(OSError), (disk / "filler").open("wb", buffering=0) as filler:
        while True:
            filler.write(bytes(65536))
    require_failure()
    (disk / "filler").unlink()

    fleet.command(*RESTORE)
    assert fleet.list_uploads(0) == saved
