"""Tests for reading the test suites of `stead plan test`.

tests/checks.toml holds the common checks, and each tests/NAME.checks.toml defines a suite.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from builder.cli.plan_test import plan_test
from builder.plan_test.run import assign_free_ports, find_port_keys
from builder.plan_test.suites import (
    keep_render_checks,
    list_test_programs,
    read_suites,
    select_suites,
)
from steadlib.errors import NotFoundError, PlanError

COMMON = (
    '[http]\n"/" = 200\n[file]\n"config/web.conf" = "port"\n[binds]\ndb = "../db"\n[config]\n'
    'port = 81\nword = "a"\n'
)


@pytest.fixture
def plan(tmp_path: Path) -> Path:
    (tmp_path / "tests").mkdir()
    return tmp_path


def write(plan: Path, **files: str) -> None:
    for name, text in files.items():
        (plan / "tests" / f"{name.replace('_', '.')}.toml").write_text(text)


def test_plan_without_checks_gets_a_default_suite(plan: Path) -> None:
    (suite,) = read_suites(plan, strict=True)
    assert (suite.name, suite.needs_service, suite.checks) == ("default", True, ())


def test_a_suite_adds_to_the_common_checks(plan: Path) -> None:
    write(
        plan,
        checks=COMMON,
        tls_checks='[config]\nport = 443\n[tcp]\n443 = true\n[binds]\ndb = "127.0.0.1:5432"\n',
    )
    default, tls = read_suites(plan, strict=True)
    assert [check.title for check in tls.checks] == ["http /", "file config/web.conf", "tcp 443"]
    assert (default.config, tls.config) == ({"port": 81, "word": "a"}, {"port": 443, "word": "a"})
    assert (default.binds["db"].plan, tls.binds["db"].address) == ("../db", "127.0.0.1:5432")
    assert [file.name for file in tls.files] == ["checks.toml", "tls.checks.toml"]


def test_suite_that_checks_only_rendered_files_does_not_start_the_service(plan: Path) -> None:
    """Common checks that need the service are dropped, as the configuration may be unsafe to
    run.
    """
    write(
        plan,
        checks=COMMON,
        users_checks='[config]\nword = "b"\n[file]\n"hooks/run" = "b"\n',
        modes_checks='[file]\n"config/a" = {mode = "640"}\n',
    )
    suites = {suite.name: suite for suite in read_suites(plan, strict=True)}
    assert {name: suite.needs_service for name, suite in suites.items()} == {
        "default": True,
        "users": False,
        # A file's mode cannot be checked by rendering alone.
        "modes": True,
    }
    assert [check.title for check in suites["users"].checks] == [
        "file config/web.conf",
        "file hooks/run",
    ]
    assert [check.title for check in keep_render_checks(suites["default"]).checks] == [
        "file config/web.conf"
    ]


def test_suites_are_chosen_by_name(plan: Path) -> None:
    write(plan, checks=COMMON, tls_checks="")
    suites = read_suites(plan, strict=True)
    assert [suite.name for suite in select_suites(suites, ("tls",))] == ["tls"]
    with pytest.raises(NotFoundError, match="did you mean tls"):
        select_suites(suites, ("tsl",))


def test_error_names_the_suite_file(plan: Path) -> None:
    write(plan, tls_checks="[port]\n1 = true\n")
    with pytest.raises(PlanError, match=r"tests/tls.checks.toml:1: unknown key 'port'"):
        read_suites(plan, strict=True)


def test_only_executable_files_are_test_programs(plan: Path) -> None:
    """The directory may also contain the application's own test sources and data."""
    for name, mode in (
        ("smoke.sh", 0o755),
        ("test_unit.py", 0o644),
        (".hidden", 0o755),
        ("smoke.sh~", 0o755),
        ("data.toml", 0o755),
    ):
        (plan / "tests" / name).write_text("#!/bin/sh\n")
        (plan / "tests" / name).chmod(mode)
    (plan / "tests" / "folder").mkdir()
    assert [path.name for path in list_test_programs(plan)] == ["smoke.sh"]


def test_free_ports_are_assigned_unless_the_suite_sets_them() -> None:
    default = {
        "port": 80,
        "http": {"listen": 81, "tls-port": 443, "report": 1, "backlog": 100},
        "support": 5,
        "port_name": "x",
    }
    # A key is a port if it is exposed or named like one. "report" and "support" are not.
    assert set(find_port_keys(default, exposed=["http.listen"])) == {
        ("port",),
        ("http", "listen"),
        ("http", "tls-port"),
    }
    # The second argument is the suite's own configuration.
    config = assign_free_ports(default, {"port": 8080, "word": "a"}, ["http.listen"])
    assert (config["port"], config["word"], config["http"].keys()) == (
        8080,
        "a",
        {"listen", "tls-port"},
    )
    assert config["http"]["listen"] != config["http"]["tls-port"]


def test_package_option_without_a_plan_suggests_the_plan_directory(tmp_path: Path) -> None:
    """The usual advice to create a plan would not help, because a new plan has no tests."""
    package = tmp_path / "me-web.hart"
    package.touch()
    with pytest.raises(NotFoundError, match=r"has no plan\.toml") as caught:
        CliRunner().invoke(
            plan_test, [str(tmp_path), f"--package={package}"], catch_exceptions=False
        )
    assert caught.value.next == (
        "specify the plan directory that contains the tests: "
        f"stead plan test PLAN_DIR --package {package}"
    )
