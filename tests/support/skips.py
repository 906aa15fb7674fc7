"""A pytest plugin: with `--strict-skips`, a skip that is not listed here fails the run.

CI uses the option, so that a renamed file or a missing program cannot disable a test unnoticed.
"""

import pytest

# Each entry maps a test file to the only reason for which CI may skip its tests.
ALLOWED = {
    # No package registry distributes Habitat.
    "tests/hart/template/test_habitat.py": "Habitat's own program is not on PATH",
    # One test needs the cross compiler to be absent.
    "tests/builder/execution/cross_compilation/test_cross_build.py": "this host has the compiler",
    # An unprivileged container has read-only cgroups.
    "tests/supervisor/holder/test_cgroup.py": "no cgroup hierarchy is writable",
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--strict-skips",
        action="store_true",
        help="Fail on skips that tests/support/skips.py omits.",
    )


def find_unlisted(config: pytest.Config) -> list[str]:
    """Return the IDs of the skipped tests and files that fail this run."""
    reporter = config.pluginmanager.get_plugin("terminalreporter")
    if not config.getoption("strict_skips") or reporter is None:
        return []
    return [
        report.nodeid
        for report in reporter.stats.get("skipped", ())
        if ALLOWED.get(report.fspath) != report.longrepr[2].removeprefix("Skipped: ")
    ]


def pytest_sessionfinish(session: pytest.Session) -> None:
    if session.exitstatus == pytest.ExitCode.OK and find_unlisted(session.config):
        session.exitstatus = pytest.ExitCode.TESTS_FAILED


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if unlisted := find_unlisted(terminalreporter.config):
        terminalreporter.section(
            "FAILED: skips that tests/support/skips.py does not list", red=True
        )
        terminalreporter.write_line("\n".join(unlisted))
