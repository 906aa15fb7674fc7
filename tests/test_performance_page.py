"""`make benchmarks`: what counts as worse, and the page that it writes."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace

import pytest

from benchmarks import packages
from benchmarks.report import page, run
from benchmarks.report.figure import OUTPUT_FILE_VARIABLE, Measurement, record
from benchmarks.report.programs import PROGRAMS, Program
from tests.support.paths import PROJECT

FIGURE = Measurement(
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
    figures=(FIGURE,),
)


def at(median, **more):
    return replace(FIGURE, median=median, low=median - 0.05, high=median + 0.05, **more)


def test_a_figure_is_worse_only_beyond_its_range() -> None:
    assert [at(median).is_worse_than(FIGURE) for median in (1.0, 1.55, 1.65)] == [
        False,
        False,
        True,
    ]
    assert [at(median, at_least=0).is_worse_than(FIGURE) for median in (1.0, 1.25, 1.65)] == [
        True,
        False,
        False,
    ]


def test_a_single_sample_has_a_range_too() -> None:
    before, near, far = (
        replace(FIGURE, median=each, low=each, high=each, count=1) for each in (100, 105, 120)
    )
    assert not near.is_worse_than(before)
    assert far.is_worse_than(before)


def test_losses_name_both_figures_and_another_machine() -> None:
    assert not list(page.describe_regressions(None, RESULT))
    assert not list(page.describe_regressions(RESULT, RESULT))
    worse = replace(RESULT, machine="two", figures=(at(2.0, load=3.0),))
    assert list(page.describe_regressions(RESULT, worse)) == [
        "install: 2 s at load 3; previously 1.4 s at load 0.5, on one"
    ]
    assert list(page.describe_regressions(RESULT, replace(RESULT, figures=()))) == [
        "install: no longer measured"
    ]


def test_the_page_keeps_its_introduction_and_marks_a_missed_goal() -> None:
    written = page.render_page(
        f"# Performance\n\n{page.GENERATED_MARKER}\n## Earlier\n", {"packages": RESULT}
    )
    assert written.startswith(f"# Performance\n\n{page.GENERATED_MARKER}\n## Packages\n")
    assert written.endswith(
        "| install | 1.4 s | 1.3 to 1.5 | 7 | ≤ 1.25, **missed** | 210 ms | 0.5 |\n"
    )
    assert page.render_page(written, page.loads(page.dumps({"packages": RESULT}))) == written


def test_a_benchmark_hands_over_median_and_range(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv(OUTPUT_FILE_VARIABLE, str(tmp_path / "figures"))
    record("start", [3.0, 1.0, 11.0], "ms")
    figure = Measurement(**json.loads((tmp_path / "figures").read_text()))
    assert (figure.median, figure.low, figure.high, figure.count) == (3, 1, 11, 3)


@pytest.mark.slow
@pytest.mark.parametrize(("goal", "code", "counts"), [(2, 0, True), (2, 1, False), (0.5, 2, True)])
def test_the_figures_of_a_program_that_fails_do_not_count(goal, code, counts) -> None:
    text = (
        f"from benchmarks.report.figure import record; record('a', [1], 's', at_most={goal}); "
        f"exit({code})"
    )
    result = run.measure(Program("Title", f'-c "{text}"'))
    assert (result and [figure.name for figure in result.figures]) == (["a"] if counts else None)


def test_the_page_has_the_stored_figures() -> None:
    text, stored = (
        (PROJECT / run.PAGE).read_text(),
        page.loads((PROJECT / run.RESULTS_FILE).read_text()),
    )
    assert page.render_page(text, stored) == text
    assert all(result.command == PROGRAMS[name].command for name, result in stored.items())
    assert all(result.title == PROGRAMS[name].title for name, result in stored.items())


def test_each_program_is_in_the_list() -> None:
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
    text = (
        "from benchmarks.report.figure import record; record('a', [1], 's', at_most=0.5); exit(1)"
    )
    before = replace(RESULT, figures=(replace(FIGURE, name="a"), FIGURE))
    assert run.measure(Program("Title", f'-c "{text}"'), before=before) is None


def test_the_page_says_when_the_machine_was_not_quiet() -> None:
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
