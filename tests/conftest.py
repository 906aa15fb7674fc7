"""Suite selection, retries and network isolation for all tests."""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from collections.abc import Iterator
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, settings

from supervisor.assembly import assemble
from tests.suites import SUITES, find_shard, find_suite
from tests.support.network_isolation import Isolation, create_isolation
from tests.support.temporary_files import TMPFS, is_tmpfs_usable

pytest_plugins = ["pytester", "tests.support.skips"]
assemble()  # Tests read the handlers while they are collected.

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
REAL_GETADDRINFO = socket.getaddrinfo


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=list(SUITES), help="Run only the tests of this suite.")
    parser.addoption("--shard", type=int, help="Collect only this worker's files of the suite.")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    shard = config.getoption("shard")
    if shard is None or not collection_path.match("test_*.py"):
        return None
    return find_shard(config.getoption("suite"), collection_path) != shard or None


def pytest_configure(config: pytest.Config) -> None:
    # A shell starts background jobs with SIGINT ignored, which tested programs would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    config.stash[ISOLATION] = create_isolation()
    os.environ["STEAD_IMAGE_BUILDER"] = "none"  # Tests that need a builder select their own.
    if (suite := config.getoption("suite")) and is_tmpfs_usable(SUITES[suite].temporary_gib):
        os.environ.setdefault("PYTEST_DEBUG_TEMPROOT", str(TMPFS))


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Iterator[None]:
    """Exclude the collected tests from garbage collection, because they live until the end."""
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
    marker = item.get_closest_marker("timeout")
    return marker.args[0] if marker is not None else int(item.config.getini("timeout"))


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
    """Run each test and its fixtures in the isolated network, unless it is marked `network`."""
    isolation = item.config.stash[ISOLATION]
    if "compose_program" in getattr(item, "fixturenames", ()):
        from tests.support.builder.compose_program import obtain_compose

        obtain_compose()  # The first download needs the real network.
    if isolation is None:
        return (yield)
    if item.get_closest_marker("network"):
        from tests.support.conda_solver import (
            solving_in_child_process,  # py-rattler is slow to import.
        )

        with solving_in_child_process(isolation):
            return (yield)
    with isolation.entered():
        return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Iterator[None]:
    """After the last test of a file, check that the simulation has undone its patches."""
    yield
    simulation = sys.modules.get("tests.support.supervisor.simulated_supervisor")
    if (
        simulation is not None
        and (nextitem is None or nextitem.path != item.path)
        and (leaked := simulation.still_replaced())
    ):
        pytest.fail(
            f"{', '.join(leaked)} stays replaced: patch it inside `simulated` with "
            "monkeypatch.context()"
        )


def resolve_without_dns(host: Any, *args: Any, **kwargs: Any) -> Any:
    """Resolve only IP addresses and this host's own names, like a system without DNS."""
    name = host.decode() if isinstance(host, bytes) else host
    if name not in (None, "", "localhost", socket.gethostname()):
        try:
            ip_address(name.partition("%")[0])
        except ValueError:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known") from None
    return REAL_GETADDRINFO(host, *args, **kwargs)


@pytest.fixture(autouse=True)
def _forbid_external_traffic(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    """Disable DNS lookups, and fail the test if it sends a packet to another machine."""
    if not request.node.get_closest_marker("network"):
        monkeypatch.setattr(socket, "getaddrinfo", resolve_without_dns)
        # http.server looks up the host's fully qualified name.
        monkeypatch.setattr(socket, "getfqdn", lambda name="": name or socket.gethostname())
    yield
    isolation = request.config.stash[ISOLATION]
    if isolation is not None and (destinations := isolation.sent()):
        pytest.fail(f"the test sent packets to other machines: {', '.join(destinations)}")


@pytest.fixture
def compose_program(monkeypatch: pytest.MonkeyPatch) -> Path:
    """Put the pinned Docker Compose first on PATH, so that no test downloads it."""
    from tests.support.builder.compose_program import obtain_compose

    program = obtain_compose()
    if not isinstance(program, Path):
        pytest.fail(f"Docker Compose cannot be obtained: {program}", pytrace=False)
    monkeypatch.setenv("PATH", f"{program.parent}:{os.environ['PATH']}")
    for name in ("COMPOSE_FILE", "COMPOSE_PROFILES"):
        monkeypatch.delenv(name, raising=False)
    return program


@pytest.fixture
def isolation(request: pytest.FixtureRequest) -> Isolation:
    namespace = request.config.stash[ISOLATION]
    if namespace is None:
        pytest.skip("network namespaces require root")
    return namespace
