"""Suite selection, retries and network isolation for all tests."""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from collections.abc import Iterator
from ipaddress import ip_address
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from tests.suites import SUITES, find_suite
from tests.support.network_isolation import Isolation, possible
from tests.support.temporary_files import MEMORY, in_memory

pytest_plugins = ["pytester", "tests.support.skips"]

# Examples have no deadline, because machines can be busy. They are derandomized, so that an old bug
# cannot fail an unrelated change. `--hypothesis-profile=long` searches for such bugs.
settings.register_profile(
    "short",
    deadline=None,
    max_examples=15,
    derandomize=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile(
    "long", settings.get_profile("short"), max_examples=100, derandomize=False
)
settings.load_profile("short")

ISOLATION = pytest.StashKey[Isolation | None]()
RESOLVE = socket.getaddrinfo


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=list(SUITES), help="Run only the tests of this suite.")


def pytest_configure(config: pytest.Config) -> None:
    # A shell starts background jobs with SIGINT ignored, which tested programs would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    config.stash[ISOLATION] = possible()
    os.environ["STEAD_IMAGE_BUILDER"] = "none"  # Tests that need a builder select their own.
    if config.getoption("suite") == "fast" and in_memory():
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(MEMORY))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Thousands of tests stay until the end: the garbage collector need not look at them again and
    again.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.enable()
        gc.freeze()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(
    config: pytest.Config, items: list[pytest.Item]
) -> Iterator[None]:
    """Select the suite. Start with the longest time limits, so that no worker finishes late."""
    if suite := config.getoption("suite"):
        select_suite(suite, config, items)
    yield
    items.sort(key=get_timeout_s, reverse=True)


def get_timeout_s(item: pytest.Item) -> int:
    own = item.get_closest_marker("timeout")
    return own.args[0] if own is not None else int(item.config.getini("timeout"))


def select_suite(name: str, config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the tests of one suite, and those without a suite, which fail in their setup."""
    selected, deselected = [], []
    for item in items:
        marks = get_marks(item)
        (selected if find_suite(item.nodeid, marks) in (name, None) else deselected).append(item)
        # Real processes are not deterministic, and one lost race should not fail CI.
        if name == "core" and "simulation" not in marks:
            item.add_marker(pytest.mark.flaky(reruns=1))
    config.hook.pytest_deselected(items=deselected)
    items[:] = selected


def get_marks(item: pytest.Item) -> set[str]:
    return {mark.name for mark in item.iter_markers()}


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if find_suite(item.nodeid, get_marks(item)) is None:
        pytest.fail("This test is in no suite. Add its path to tests/suites.py.", pytrace=False)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Show the first failure of each test that passed when it was repeated."""
    stats = terminalreporter.stats
    failed = {report.nodeid for kind in ("failed", "error") for report in stats.get(kind, ())}
    for report in stats.get("rerun", ()):
        if report.nodeid not in failed:
            terminalreporter.section(f"FLAKY {report.nodeid}", yellow=True)
            terminalreporter.write_line(report.longreprtext)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Fixtures too are made in the namespace of the test that asks for them first."""
    isolation = item.config.stash[ISOLATION]
    if isolation is None:
        return (yield)
    if item.get_closest_marker("network"):
        from tests.support.conda_solver import solving_outside  # py-rattler is slow to import.

        with solving_outside(isolation):
            return (yield)
    with isolation.entered():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """After the last test of a file, nothing of a simulation is left for those of other files."""
    yield
    simulation = sys.modules.get("tests.support.supervisor.simulated_supervisor")
    if (
        simulation is not None
        and (nextitem is None or nextitem.path != item.path)
        and (left := simulation.still_replaced())
    ):
        pytest.fail(
            f"{', '.join(left)} stays replaced: patch it inside `simulated` with "
            "monkeypatch.context()"
        )


def resolve(host: Any, *details: Any, **more: Any) -> Any:
    """As a system without name servers: addresses and this host's names are known."""
    name = host.decode() if isinstance(host, bytes) else host
    if name not in (None, "", "localhost", socket.gethostname()):
        try:
            ip_address(name.partition("%")[0])
        except ValueError:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known") from None
    return RESOLVE(host, *details, **more)


@pytest.fixture(autouse=True)
def _stays_here(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """No name server is asked, and a packet to another machine fails the test in which it was
    sent.
    """
    if not request.node.get_closest_marker("network"):
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        # http.server asks for its own name
        monkeypatch.setattr(socket, "getfqdn", lambda name="": name or socket.gethostname())
    yield
    isolation = request.config.stash[ISOLATION]
    if isolation is not None and (sent := isolation.sent()):
        pytest.fail(f"sent beyond this machine: {', '.join(sent)}")


@pytest.fixture
def isolation(request: pytest.FixtureRequest) -> Isolation:
    found = request.config.stash[ISOLATION]
    if found is None:
        pytest.skip("only root makes network namespaces")
    return found
