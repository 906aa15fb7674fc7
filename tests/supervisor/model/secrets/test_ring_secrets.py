"""Tests for `config apply --secret` and `config secret-readers` with real supervisors.

A secret's readers are the hosts for which it is encrypted. In `stead()`, `given` is the standard
input and `code` is the expected exit code: 2 for a usage error, 3 for invalid input, 8 for denied
access and 11 for a service failure.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.ring.pair import two_hosts
from tests.support.ring.secret_hosts import get_member_id, stead
from tests.support.supervisor.health_check_period import short_health_check_period
from tests.support.supervisor.real_supervisor import (
    RUN,
    RealSupervisor,
    install_package,
    run_supervisor,
)
from tests.support.supervisor.secret_service import (
    FILES,
    WEB,
    read_config_mode,
    read_rendered_password,
)

__all__ = ["short_health_check_period"]  # A fixture.

pytestmark = pytest.mark.slow

# Hosts restart one at a time, and by default each must then stay healthy for 10 s.
QUICK_RESTARTS = {"min_healthy_time": "1s"}


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    with two_hosts(tmp_path, lambda root: install_package(root, WEB, files=FILES)) as hosts:
        yield hosts


@pytest.fixture
def host(tmp_path: Path) -> Iterator[RealSupervisor]:
    root = Root(tmp_path / "root")
    install_package(root, WEB, files=FILES)
    with run_supervisor(root, "--listen-gossip=127.0.0.1:0", "--http-disable") as host:
        yield host


def test_host_can_read_a_secret_only_while_it_is_a_reader(
    hosts: tuple[RealSupervisor, RealSupervisor],
) -> None:
    host1, host2 = hosts
    # A new secret needs explicit readers. At first, only host1 is one.
    host1.load("t/web", policy=QUICK_RESTARTS)
    output = stead(
        host1,
        "config",
        "apply",
        "--secret",
        "web.default",
        "password",
        given="first-value\n",
        code=2,
    )
    assert "specify which hosts can read it" in output
    output = stead(
        host1,
        "config",
        "apply",
        "--secret",
        "web.default",
        "password",
        "--for",
        get_member_id(host1),
        given="first-value\n",
    )
    assert "password is encrypted for" in output
    assert (read_rendered_password(host1.root), read_config_mode(host1.root, "service.json")) == (
        "first-value",
        "0o600",
    )

    # host2 cannot start the service until a reader adds it. `because` is the status reason.
    host2.load("t/web", wait_s=0, policy=QUICK_RESTARTS)
    host2.until(
        "the second host reports that it cannot decrypt the secret",
        lambda: "is not encrypted for this host" in host2.service_status("web")["because"],
    )
    output = stead(
        host2, "config", "secret-readers", "web.default", "--add", get_member_id(host2), code=8
    )
    assert "is not encrypted for this host" in output, "a host must not be able to add itself"
    stead(host1, "config", "secret-readers", "web.default", "--add", get_member_id(host2))
    host2.until_state("web", "ready")
    assert read_rendered_password(host2.root) == "first-value"

    output = stead(
        # Any reader can change the value for all readers.
        host2,
        "config",
        "apply",
        "--secret",
        "web.default",
        "password",
        given="second-value",
    )
    assert "updated password for web.default; in use by web" in output
    assert "nothing to change" not in output
    assert read_rendered_password(host2.root) == "second-value", "the value must already be in use"
    for host in hosts:
        host.until(
            "both have the new value",
            lambda host=host: read_rendered_password(host.root) == "second-value",
        )
        host.until_state("web", "ready")

    output = stead(
        # A removed host keeps running with the old value, but cannot read a new one.
        host1,
        "config",
        "secret-readers",
        "web.default",
        "--remove",
        get_member_id(host2),
    )
    assert "a removed host had access to password: rotate the secret" in output
    stead(host1, "config", "apply", "--secret", "web.default", "password", given="third-value")
    host1.until(
        "the first host has the new value",
        lambda: read_rendered_password(host1.root) == "third-value",
    )
    host2.until(
        "the removed host logs the failure",
        lambda: "is not encrypted for this host" in host2.log().rpartition("has changed")[2],
    )
    assert read_rendered_password(host2.root) == "second-value"
    assert host2.service_status("web")["state"] == "ready"
    rows = json.loads(stead(host1, "config", "secret-readers", "web.default", "--json"))["rows"]
    assert [(row["key"], len(row["hosts"])) for row in rows] == [("password", 1)]
    # Delete the secret, and check that none of its values was ever logged.
    stead(host1, "config", "apply", "web.default", "--unset", "password")
    assert "stores no secrets" in stead(
        host1, "config", "secret-readers", "web.default", "--forget", "password"
    )
    for host in hosts:
        assert "-value" not in host.log() + host.settings.journal.read_text()


@pytest.mark.parametrize(("arrives", "code"), [(True, 0), (False, 11)])
def test_a_configuration_waits_briefly_for_its_secret(
    host: RealSupervisor, arrives: bool, code: int
) -> None:
    """Gossip may deliver a configuration before the secret to which it refers."""
    host.load("t/web")
    document = 'password = { secret = "ring:web.default/password" }'
    with ThreadPoolExecutor() as pool:
        applied = pool.submit(
            stead, host, "config", "apply", "web.default", "-", given=document, code=code
        )
        host.until(
            "the secret is reported missing",
            lambda: host.service_status("web")["degraded"],
        )
        if arrives:
            stead(
                host,
                *(
                    "config",
                    "apply",
                    "--secret",
                    "web.default",
                    "password",
                    "--for",
                    get_member_id(host),
                ),
                given="late-value",
            )
        applied.result()
    assert (read_rendered_password(host.root) == "late-value") == arrives


def test_secret_that_breaks_the_service_is_reported_with_the_reason(host: RealSupervisor) -> None:
    """The command exits with 11, as for any failed configuration.

    A correct value repairs the service.
    """
    install_package(
        host.root,
        WEB,
        files=FILES
        | {"hooks/run": RUN.replace("exec", 'test "{{cfg.password}}" != wrong || exit 7\nexec')},
    )
    host.load("t/web")
    for value, code, expected in (
        ("right", 0, "is applied"),
        ("wrong", 11, "exited with code 7"),
        ("right", 0, "in use by web"),
    ):
        reader_options = ["--for", get_member_id(host)] if expected == "is applied" else []
        output = stead(
            host,
            "config",
            "apply",
            "--secret",
            "web.default",
            "password",
            *reader_options,
            given=value,
            code=code,
        )
        assert expected in output, output


def test_a_group_cannot_refer_to_the_secret_of_another_one(host: RealSupervisor) -> None:
    host.load("t/web")
    output = stead(
        host,
        "config",
        "apply",
        "web.default",
        given='password = { secret = "ring:api.default/password" }',
        code=3,
    )
    assert "ring:api.default/password belongs to another service group" in output


def test_a_multi_line_secret_keeps_its_final_newline(host: RealSupervisor) -> None:
    """OpenSSH refuses a private key without it."""
    key = "BEGIN KEY\nQUJD\nEND KEY\n"
    host.load("t/web")
    stead(
        host,
        "config",
        "apply",
        "--secret",
        "web.default",
        "password",
        "--for",
        get_member_id(host),
        given=key,
    )
    assert read_rendered_password(host.root) == key
