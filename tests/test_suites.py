"""No test is omitted, skipped or repeated without notice."""

import re
import sys
from unittest.mock import Mock

import pytest

from tests import run_suites
from tests.conftest import pytest_ignore_collect
from tests.suites import SUITES, Suite, find_suite
from tests.support.paths import PROJECT
from tests.support.skips import ALLOWED


@pytest.mark.parametrize(
    ("directory", "marks", "suite"),
    [
        ("new", ["asyncio"], "fast"),
        ("stead", ["slow"], "core"),
        ("stead/aws", ["network"], "aws"),
        ("e2e", ["slow"], "supervisor"),
        ("sim", ["slow"], "core"),
        ("sim", ["slow", "long"], "supervisor"),
        ("steadlib", ["slow", "long"], None),
        ("builder_two", ["slow"], None),
    ],
)
def test_the_most_specific_path_decides(directory, marks, suite):
    assert find_suite(f"tests/{directory}/test_a.py::test_a[1]", marks) == suite


def test_a_path_selects_one_case_or_all_cases_of_a_function(monkeypatch):
    function = "new/test_a.py::test_a"
    monkeypatch.setitem(SUITES, "all", Suite((function,)))
    monkeypatch.setitem(SUITES, "one", Suite((f"{function}[1]",)))
    suites = [find_suite(f"tests/{function}{end}", ["slow"]) for end in ("[1]", "[12]", "_b[1]")]
    assert suites == ["one", "all", None]


def test_each_path_exists_and_belongs_to_one_suite():
    claims = [(path, name == "core") for name, suite in SUITES.items() for path in suite.paths]
    assert len(claims) == len(set(claims))
    for path, _ in claims:
        name, _, function = path.partition("[")[0].partition("::")
        file = PROJECT / "tests" / name
        assert f"def {function}(" in file.read_text() if function else file.exists(), path


def test_the_contributing_guide_lists_every_suite():
    listed = re.findall(r"\| `test-([\w-]+)` \|", (PROJECT / "CONTRIBUTING.md").read_text())
    assert sorted(listed) == sorted(SUITES)


@pytest.mark.slow
def test_a_failed_suite_fails_the_run_but_does_not_stop_it(pytester, monkeypatch, capsys):
    bodies = {"fails": "assert False", "skips": "pytest.skip()", "passes": "pass"}

    def build_commands(name):
        file = pytester.makepyfile(**{name: f"import pytest\ndef test(): {bodies[name]}"})
        command = [sys.executable, "-m", "pytest", "--disable-plugin-autoload", file]
        return [["true"], command]

    monkeypatch.setattr(run_suites, "build_commands", build_commands)
    assert run_suites.run_suites(list(bodies)) == 1
    summary = dict(line.split()[:2] for line in capsys.readouterr().out.splitlines()[-3:])
    assert summary == {"fails": "FAILED", "skips": "FAILED", "passes": "passed"}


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


@pytest.mark.parametrize("name", ["test_docs.py", "test_new.py", "test_fleet.py"])
def test_each_file_is_collected_by_exactly_one_shard(name):
    shards = [int(command[-1].partition("=")[2]) for command in run_suites.build_commands("fast")]
    configs = [Mock(getoption={"suite": "fast", "shard": shard}.get) for shard in shards]
    assert sum(not pytest_ignore_collect(PROJECT / name, config) for config in configs) == 1


@pytest.mark.slow
def test_a_test_without_a_suite_fails_the_fast_suite(run_file):
    result = run_file("tests/test_docs.py", "@pytest.mark.slow\ndef test(): pass", "--suite=fast")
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
    result = run_file("tests/sim/test_gossip_seeds.py", source, "--suite=core", "-n1")
    result.assert_outcomes(passed=1, failed=2)
    assert re.findall(r"FLAKY \S+\[(\w+)\]", result.stdout.str()) == ["case0"]
