"""Tests for `make benchmarks`: regression detection and the generated performance page."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace

import pytest

from benchmarks import packages
from benchmarks.report import page, run
from benchmarks.report.figure import OUTPUT_FILE_VARIABLE, Measurement, record
from benchmarks.report.headlines import HEADLINES
from benchmarks.report.programs import PROGRAMS, Program
from tests.support.paths import PROJECT

BASELINE = Measurement(
    name="install",
    unit="s",
    median=1.4,
    low=1.3,
    high=1.5,
    count=7,
    at_most=1.25,
    processor="210 ms",
    load=0.5,
)
RESULT = page.Result(
    title="Packages",
    command="p.py",
    day="2026-01-31",
    machine="one",
    elapsed_s=9,
    processor_s=12,
    figures=(BASELINE,),
)


def with_median(median, **fields):
    """Return a copy of the baseline with a narrow range around another median."""
    return replace(BASELINE, median=median, low=median - 0.05, high=median + 0.05, **fields)


def test_measurement_is_a_regression_only_outside_the_baseline_range() -> None:
    # The baseline's median is 1.4 and its range is 0.2 wide, so 1.2 to 1.6 counts as noise.
    assert not with_median(1.0).is_worse_than(BASELINE)
    assert not with_median(1.55).is_worse_than(BASELINE)
    assert with_median(1.65).is_worse_than(BASELINE)
    # With an `at_least` goal, higher values are better.
    assert with_median(1.0, at_least=0).is_worse_than(BASELINE)
    assert not with_median(1.25, at_least=0).is_worse_than(BASELINE)
    assert not with_median(1.65, at_least=0).is_worse_than(BASELINE)


def test_single_sample_is_compared_with_a_tolerance() -> None:
    before, near, far = (
        replace(BASELINE, median=value, low=value, high=value, count=1) for value in (100, 105, 120)
    )
    assert not near.is_worse_than(before)
    assert far.is_worse_than(before)


def test_regression_message_shows_both_values_and_the_previous_machine() -> None:
    assert not list(page.describe_regressions(None, RESULT))
    assert not list(page.describe_regressions(RESULT, RESULT))
    worse = replace(RESULT, machine="two", figures=(with_median(2.0, load=3.0),))
    assert list(page.describe_regressions(RESULT, worse)) == [
        "install: 2 s at load 3; previously 1.4 s at load 0.5, on one"
    ]
    assert list(page.describe_regressions(RESULT, replace(RESULT, figures=()))) == [
        "install: no longer measured"
    ]


def test_the_page_keeps_its_introduction_and_marks_a_missed_goal() -> None:
    rendered = page.render_page(
        f"# Performance\n\n{page.GENERATED_MARKER}\n## Earlier\n",
        {"packages": RESULT},
        ["packages"],
    )
    assert rendered.startswith(f"# Performance\n\n{page.GENERATED_MARKER}\n## Packages\n")
    assert rendered.endswith(
        "| install | 1.4 s | 1.3 to 1.5 | 7 | ≤ 1.25, **missed** | 210 ms | 0.5 |\n"
    )
    stored = page.loads(page.dumps({"packages": RESULT}))
    assert page.render_page(rendered, stored, ["packages"]) == rendered


def test_a_page_shows_only_the_named_benchmarks() -> None:
    results = {"packages": RESULT, "depot": replace(RESULT, title="Depot")}
    rendered = page.render_page(page.GENERATED_MARKER, results, ["depot"])
    assert [line for line in rendered.splitlines() if line.startswith("## ")] == ["## Depot"]


def test_record_writes_the_median_and_the_range(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv(OUTPUT_FILE_VARIABLE, str(tmp_path / "figures"))
    record("start", [3.0, 1.0, 11.0], "ms")
    measurement = Measurement(**json.loads((tmp_path / "figures").read_text()))
    assert measurement.median == 3
    assert (measurement.low, measurement.high) == (1, 11)
    assert measurement.count == 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("goal", "exit_code", "is_accepted"), [(2, 0, True), (2, 1, False), (0.5, 2, True)]
)
def test_measurements_of_a_failed_benchmark_are_discarded(goal, exit_code, is_accepted) -> None:
    """The benchmark measures 1 s. A nonzero exit code is accepted only if it missed its goal."""
    text = (
        f"from benchmarks.report.figure import record; record('a', [1], 's', at_most={goal}); "
        f"exit({exit_code})"
    )
    result = run.measure(Program("Title", f'-c "{text}"'))
    assert (result and [measurement.name for measurement in result.figures]) == (
        ["a"] if is_accepted else None
    )


@pytest.mark.parametrize(("path", "names"), run.PAGES.items(), ids=list(run.PAGES))
def test_page_matches_the_stored_results(path, names) -> None:
    text = (PROJECT / path).read_text()
    stored = page.loads((PROJECT / run.RESULTS_FILE).read_text())
    assert set(names) <= PROGRAMS.keys()
    assert page.render_page(text, stored, names) == text
    assert all(result.command == PROGRAMS[name].command for name, result in stored.items())
    assert all(result.title == PROGRAMS[name].title for name, result in stored.items())


def test_summary_has_every_headline_from_one_commit() -> None:
    stored = page.loads((PROJECT / run.RESULTS_FILE).read_text())
    rows = [line for line in page.format_summary(stored).splitlines() if line.startswith("| ")]
    assert [row.split(" | ")[0][2:] for row in rows[1:]] == [row.label for row in HEADLINES]
    assert len({stored[row.program].commit for row in HEADLINES}) == 1


def test_every_benchmark_program_is_registered() -> None:
    programs = {
        str(path.relative_to(PROJECT))
        for path in (PROJECT / "benchmarks").rglob("*.py")
        if '"__main__"' in path.read_text()
    }
    assert programs - {"benchmarks/report/run.py"} == {
        program.command.split()[0] for program in PROGRAMS.values()
    }


@pytest.mark.slow
def test_a_program_that_misses_a_goal_and_then_crashes_has_failed() -> None:
    """The crash is detected because the earlier result has a measurement that is now missing."""
    text = (
        "from benchmarks.report.figure import record; record('a', [1], 's', at_most=0.5); exit(1)"
    )
    before = replace(RESULT, figures=(replace(BASELINE, name="a"), BASELINE))
    assert run.measure(Program("Title", f'-c "{text}"'), before=before) is None


def test_page_reports_cpu_steal_time() -> None:
    assert "steal time" not in page.format_section(RESULT)
    assert "12 s of CPU time. CPU steal time was 4 s." in page.format_section(
        replace(RESULT, stolen_s=4)
    )


@pytest.mark.parametrize(
    ("directory", "message"),
    [("/dev/shm", "/dev/shm is on a tmpfs"), ("missing", "missing is not a directory")],
)
def test_the_disk_benchmark_refuses_an_unsuitable_directory(
    directory, message, tmp_path, monkeypatch, capsys
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(packages, "measure", lambda *_, **__: [])
    monkeypatch.setattr("sys.argv", ["packages.py", "--disk", "--directory", directory])
    with pytest.raises(SystemExit, match="2"):
        packages.main()
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    ("name", "filesystem", "directory", "goals"),
    [
        ("packages", "tmpfs", "/dev/shm", [2.0, 1.02]),
        ("packages-large", "tmpfs", "/dev/shm", [1.5, 1.02]),
        ("packages-disk", "xfs", "/var/tmp", [None, None]),
    ],
)
def test_package_goals_apply_only_on_tmpfs(
    name, filesystem, directory, goals, tmp_path, monkeypatch
) -> None:
    """`goals` has the upper limits for the time ratio and the size ratio."""

    def measure(_rows, **options):
        assert str(options["directory"]) == directory
        times = packages.Times(1, 1)
        pairs = [packages.Pair(times, times)]
        yield packages.TimeComparison("build", "build", pairs, options["megabytes"])
        yield packages.SizeComparison("build", "size", 1, 1)

    monkeypatch.setattr(packages, "measure", measure)
    monkeypatch.setattr(packages, "get_filesystem_type", lambda _: filesystem)
    monkeypatch.setattr("sys.argv", shlex.split(PROGRAMS[name].command))
    monkeypatch.setenv(OUTPUT_FILE_VARIABLE, str(tmp_path / "figures"))
    packages.main()
    lines = (tmp_path / "figures").read_text().splitlines()
    assert [json.loads(line)["at_most"] for line in lines] == goals
