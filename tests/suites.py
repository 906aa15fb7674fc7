"""The division of the tests into suites. CONTRIBUTING.md says when to run which.

Unmarked tests form the suite `fast`. Any other test belongs to the suite with the most specific
path that contains it, among the long suites if it is marked `long`.
"""

from collections.abc import Collection
from dataclasses import dataclass

SLOW_MARKS = frozenset({"slow", "long", "network", "simulation"})


@dataclass(frozen=True, slots=True)
class Suite:
    """Tests that one pytest run finishes within 15 minutes on two cores.

    `paths` holds directories, files, test functions and single test cases below tests/. `dist` is
    xdist's scheduler: `loadfile` lets the tests of a file share its fixtures, and `load` runs them
    in parallel.
    """

    paths: tuple[str, ...]
    workers: int = 4
    dist: str = "loadfile"
    is_long: bool = False


def name_files(directory: str, *names: str) -> tuple[str, ...]:
    return tuple(f"{directory}test_{name}.py" for name in names)


def project_suite(*names: str) -> Suite:
    return Suite(name_files("e2e/projects/", *names), dist="load")


SUITES = {
    # `make test` runs the first two.
    "fast": Suite(("",), workers=3),
    "core": Suite(
        (
            *("sim", "steadlib", "stead", "e2e/test_tutorials.py"),
            *name_files("", "forked", "macos", "packaging", "performance_page", "rules", "suites"),
            name_files("supervisor/", "idle")[0] + "::test_an_idle_project_host_runs_few_callbacks",
            "released/test_released.py::test_programs_see_what_they_saw_of_a_release",
            # The stored data of the other releases takes too long, and is left to `released`.
            "released/test_released.py::test_stored_data_of_a_release_opens_completely[79fb560]",
            "released/test_released.py::test_stored_data_of_a_release_opens_completely[89ebd8b4]",
            "released/test_stored_project.py::test_the_backups_can_be_read[89ebd8b4]",
        ),
        dist="load",
    ),
    "released": Suite(("released",), dist="load"),
    "builder": Suite(("builder", "hart")),
    "plans": Suite(("plans", "supervisor/api/backing_services"), workers=3),
    "images": Suite(
        ("images", "e2e/projects/test_images.py", "e2e/projects/test_image_transfer.py"), workers=2
    ),
    "clusters": Suite(("plans/clusters",), workers=2, dist="load"),
    "depot": Suite(("depot",)),
    "supervisor": Suite(("supervisor",)),
    "fleet": Suite(("e2e",)),
    "examples": Suite(
        (
            *name_files("e2e/", "demo", "story", "ec2_example"),
            "e2e/test_tutorials.py::test_a_tutorial_does_what_it_says[first-rollout]",
        ),
        workers=2,
    ),
    "benchmarks": Suite(("e2e/test_benchmarks.py",), dist="load"),
    "proxy": Suite(("e2e/test_web_server.py", "supervisor/cluster/certificates"), workers=3),
    "aws": Suite(("stead/aws", "steadlib/clouds", "supervisor/clouds")),
    "up": Suite(("e2e/projects", "stead/project"), dist="load"),
    "health": project_suite("health", "traffic"),
    "database": project_suite("database"),
    "outages": project_suite("outages"),
    "isolation": project_suite("isolation", "protection"),
    "private-network": Suite(
        name_files("e2e/", "private_network") + name_files("e2e/projects/", "private_network"),
        workers=2,
    ),
    "history": project_suite("history_sequences", "planned_work"),
    "bundle": project_suite("own_bundle"),
    "upgrade": project_suite("upgrade", "release", "existing"),
    "backup": project_suite("backup", "restore"),
    "recovery": project_suite("recovery", "damaged_backups"),
    "archive": project_suite("archive"),
    "log-archive": Suite(
        name_files("stead/project/agent/backup_and_restore/", "log_archive"), workers=2, dist="load"
    ),
    "point-in-time": project_suite("point_in_time"),
    "sequences": project_suite("recovery_sequences"),
    "cutover": Suite(
        ("e2e/projects/test_restore.py::test_the_site_survives_an_interruption_after_each_step",),
        dist="load",
    ),
    # Emulated guests take longer than 15 minutes. One at a time needs 1 GiB and one core.
    "machines": Suite(("machines", "e2e/projects/test_isolation_in_guest.py"), workers=1),
    "long": Suite(("sim", "hart"), workers=2, dist="load", is_long=True),
    "plans-long": Suite(("plans",), workers=1, is_long=True),
    "depot-faults": Suite(name_files("depot/", "shared_process"), dist="load", is_long=True),
}


def find_suite(test_id: str, marks: Collection[str]) -> str | None:
    """Return the name of a test's suite, or None if it has none."""
    if SLOW_MARKS.isdisjoint(marks):
        return "fast"
    test = test_id.removeprefix("tests/")
    candidates = [
        (len(path), name)
        for name, suite in SUITES.items()
        for path in suite.paths
        if suite.is_long == ("long" in marks)
        and (test == path or test.startswith((f"{path}/", f"{path}::", f"{path}[")))
    ]
    return max(candidates)[1] if candidates else None
