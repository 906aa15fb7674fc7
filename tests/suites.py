"""The division of the tests into suites. CONTRIBUTING.md says when to run which.

Unmarked tests form the suite `fast`. Any other test belongs to the suite with the most specific
path that contains it. The suite `core` takes no test that is marked `long`, and wins a tie
for any other.
"""

import zlib
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

SLOW_MARKS = frozenset({"slow", "long", "network", "simulation"})


@dataclass(frozen=True, slots=True)
class Suite:
    """The tests of one part of the source, and the way to run them in parallel.

    `paths` holds directories, files, test functions and single test cases below tests/. `dist` is
    xdist's scheduler: `loadfile` lets the tests of a file share its fixtures, and `load` runs them
    in parallel. With `shards`, each worker is a separate pytest that collects only its own files.
    Temporary files are kept in memory if /dev/shm has `temporary_gib` of free space.
    """

    paths: tuple[str, ...]
    workers: int = 4
    dist: str = "loadfile"
    temporary_gib: int = 8


def name_files(directory: str, *names: str) -> tuple[str, ...]:
    return tuple(f"{directory}test_{name}.py" for name in names)


SUITES = {
    # `make test` runs the first two.
    "fast": Suite(("",), workers=3, dist="shards", temporary_gib=1),
    "core": Suite(
        (
            *("sim", "steadlib", "stead", "e2e/test_tutorials.py", "e2e/test_core_alone.py"),
            "stead/apply/test_main_flow.py",
            *name_files("", "macos", "packaging", "suites"),
            name_files("supervisor/", "idle")[0] + "::test_an_idle_project_host_runs_few_callbacks",
            name_files("supervisor/", "waiting_commands")[0]
            + "::test_every_waiting_command_is_accounted_for",
            "released/test_released.py::test_machine_readable_output_is_compatible_with_every_release",
            # The stored data of the other releases takes too long, and is left to `released`.
            "released/test_released.py::test_data_stored_by_a_release_is_still_readable[79fb560]",
            "released/test_released.py::test_data_stored_by_a_release_is_still_readable[5c25f994]",
            "released/test_stored_project.py::test_the_backups_can_be_read[5c25f994]",
            "released/test_upgrade.py::test_upgrade_and_downgrade_restart_no_service[newest-only]",
        ),
        dist="load",
    ),
    "builder": Suite(("builder", "hart", "images"), workers=3),
    "browser": Suite(("browser",), workers=2, dist="load"),
    "depot": Suite(("depot",)),
    "supervisor": Suite(
        (
            *("supervisor", "e2e", "sim"),
            *("stead/files", "stead/plan", "stead/apply", "stead/targets", "stead/cli/fleet"),
            "stead/cli/project",
            "e2e/test_tutorials.py::test_tutorial_prints_the_documented_output[first-rollout]",
        ),
    ),
    "plans": Suite(("plans", "supervisor/api/backing_services"), workers=3, dist="load"),
    "project": Suite(
        ("e2e/projects", "stead/agent", "stead/hosts", "supervisor/backups"),
        workers=4,  # Five of the largest tests can exhaust 24 GiB of memory.
        dist="load",
        temporary_gib=16,
    ),
    "aws": Suite(
        (
            "stead/aws",
            "stead/targets/aws",
            "steadlib/clouds",
            "supervisor/features/clouds",
            "e2e/test_ec2_example.py",
            "e2e/projects/test_fleet_aws.py",
            "e2e/projects/test_self_test_aws.py",
        )
    ),
    "released": Suite(("released",), dist="load"),
    # Each guest needs 1 GiB and one core.
    "machines": Suite(("machines", "e2e/projects/test_isolation_in_guest.py"), workers=1),
}


def find_suite(test_id: str, marks: Collection[str]) -> str | None:
    """Return the name of a test's suite, or None if it has none."""
    if SLOW_MARKS.isdisjoint(marks):
        return "fast"
    test = test_id.removeprefix("tests/")
    candidates = [
        (len(path), name == "core", name)
        for name, suite in SUITES.items()
        for path in suite.paths
        if not (name == "core" and "long" in marks)
        and (test == path or test.startswith((f"{path}/", f"{path}::", f"{path}[")))
    ]
    return max(candidates)[-1] if candidates else None


def find_shard(suite: str, file: Path) -> int:
    """Return the number of the worker that runs a test file."""
    return zlib.crc32(file.name.encode()) % SUITES[suite].workers
