"""No test is omitted, skipped or repeated without notice."""

import re

import pytest

from tests import run_suites
from tests.paths import PROJECT
from tests.skips import ALLOWED
from tests.suites import SUITES, find_suite


@pytest.mark.parametrize(
    ("test_id", "marks", "suite"),
    [
        ("tests/new/test_a.py::test_a", ["asyncio"], "fast"),
        ("tests/stead/test_a.py::test_a[1]", ["slow"], "core"),
        ("tests/stead/aws/test_a.py::test_a", ["network"], "aws"),
        ("tests/e2e/test_tutorials.py::test_a", ["slow"], "core"),
        ("tests/hart/test_a.py::test_a", ["slow", "long"], "long"),
        ("tests/builder/test_a.py::test_a", ["slow", "long"], None),
        ("tests/builder_two/test_a.py::test_a", ["slow"], None),
    ],
)
def test_the_most_specific_path_decides(test_id, marks, suite):
    assert find_suite(test_id, marks) == suite


def test_each_path_exists_and_belongs_to_one_suite():
    claims = [(path, suite.is_long) for suite in SUITES.values() for path in suite.paths]
    assert len(claims) == len(set(claims))
    for path, _ in claims:
        name, _, function = path.partition("::")
        file = PROJECT / "tests" / name
        assert f"def {function}(" in file.read_text() if function else file.exists(), path


def test_the_contributing_guide_lists_every_suite():
    listed = re.findall(r"\| `test-([\w-]+)` \|", (PROJECT / "CONTRIBUTING.md").read_text())
    assert sorted(listed) == sorted(SUITES)


def test_a_failed_suite_fails_the_run_but_does_not_stop_it(monkeypatch, capsys):
    monkeypatch.setattr(run_suites, "build_command", lambda name: [name])
    assert run_suites.run_suites(["false", "true"]) == 1
    summary = [line.split()[:2] for line in capsys.readouterr().out.splitlines()]
    assert summary == [["false", "FAILED"], ["true", "passed"]]


@pytest.fixture
def run_file(pytester):
    """Run pytest with this project's hooks on one file, next to a passing test."""

    def run(name, source, *options):
        pytester.makepyprojecttoml((PROJECT / "pyproject.toml").read_text())
        file = pytester.path / name
        file.parent.mkdir(parents=True)
        file.write_text(f"import pytest\n{source}")
        file.with_name("test_passes.py").write_text("def test_passes(): pass")
        return pytester.runpytest_subprocess("-p", "tests.conftest", *options)

    return run


@pytest.mark.slow
def test_a_test_without_a_suite_fails_the_fast_suite(run_file):
    result = run_file("tests/new/test_a.py", "@pytest.mark.slow\ndef test(): pass", "--suite=fast")
    result.assert_outcomes(passed=1, errors=1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "code"),
    [
        ("def test(): pytest.skip({reason!r})", 0),
        ("def test(): pytest.skip('another reason')", 1),
        ("pytest.importorskip('missing_module')", 1),
    ],
)
def test_only_listed_skips_pass_in_ci(run_file, source, code):
    name, reason = next(iter(ALLOWED.items()))
    result = run_file(name, source.format(reason=reason), "--strict-skips", "-n1")
    result.assert_outcomes(passed=1, skipped=1)
    assert result.ret == code


@pytest.mark.slow
def test_a_test_with_real_processes_is_repeated_once_and_reported(run_file):
    source = """
def fail(times, *marks):
    return pytest.param(iter([False] * times + [True]), marks=[pytest.mark.slow, *marks])

@pytest.mark.parametrize("case", [fail(1), fail(2), fail(1, pytest.mark.simulation)])
def test(case): assert next(case)
"""
    result = run_file("tests/sim/test_a.py", source, "--suite=core", "-n1")
    result.assert_outcomes(passed=1, failed=2)
    assert re.findall(r"FLAKY \S+\[(\w+)\]", result.stdout.str()) == ["case0"]
