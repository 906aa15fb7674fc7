"""`config apply --secret` and `config secret-readers` on two hosts of one ring."""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.support.ring.pair import two_hosts
from tests.support.ring.secret_hosts import member, stead
from tests.support.supervisor.real_supervisor import RUN, Supervised, lay_package
from tests.support.supervisor.secret_service import FILES, WEB, mode, password

pytestmark = pytest.mark.slow


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[Supervised, Supervised]]:
    with two_hosts(tmp_path, lambda root: lay_package(root, WEB, files=FILES)) as hosts:
        yield hosts


def test_a_host_reads_a_secret_from_when_it_is_permitted_until_it_is_removed(
    hosts: tuple[Supervised, Supervised],
) -> None:
    one, two = hosts
    one.load("t/web")
    told = stead(
        one, "config", "apply", "--secret", "web.default", "password", given="first-value\n", code=2
    )
    assert "specify which hosts can read it" in told
    told = stead(
        one,
        "config",
        "apply",
        "--secret",
        "web.default",
        "password",
        "--for",
        member(one),
        given="first-value\n",
    )
    assert "password is encrypted for" in told
    assert (password(one.root), mode(one.root, "service.json")) == ("first-value", "0o600")

    two.load("t/web", wait_s=0)
    two.until(
        "it runs there, and that gives no access",
        lambda: "is not encrypted for this host" in two.row("web")["because"],
    )
    told = stead(two, "config", "secret-readers", "web.default", "--add", member(two), code=8)
    assert "is not encrypted for this host" in told, "it cannot permit itself"
    stead(one, "config", "secret-readers", "web.default", "--add", member(two))
    two.until_state("web", "ready")
    assert password(two.root) == "first-value"

    told = stead(
        two, "config", "apply", "--secret", "web.default", "password", given="second-value"
    )
    assert "updated password for web.default; in use by web" in told
    assert "nothing to change" not in told
    assert password(two.root) == "second-value", "the answer is true"
    for host in hosts:
        host.until(
            "both have the new value", lambda host=host: password(host.root) == "second-value"
        )
        host.until_state("web", "ready")

    told = stead(one, "config", "secret-readers", "web.default", "--remove", member(two))
    assert "a removed host had access to password: rotate the secret" in told
    stead(one, "config", "apply", "--secret", "web.default", "password", given="third-value")
    one.until("the other one has it", lambda: password(one.root) == "third-value")
    two.until(
        "the reason is told",
        lambda: "is not encrypted for this host" in two.log().rpartition("has changed")[2],
    )
    assert password(two.root) == "second-value"
    assert two.row("web")["state"] == "ready"
    rows = json.loads(stead(one, "config", "secret-readers", "web.default", "--json"))["rows"]
    assert [(row["key"], len(row["hosts"])) for row in rows] == [("password", 1)]
    stead(one, "config", "apply", "web.default", "--unset", "password")
    assert "stores no secrets" in stead(
        one, "config", "secret-readers", "web.default", "--forget", "password"
    )
    for host in hosts:
        assert "-value" not in host.log() + host.settings.journal.read_text()


@pytest.mark.parametrize(("arrives", "code"), [(True, 0), (False, 11)])
def test_a_configuration_waits_briefly_for_its_secret(
    hosts: tuple[Supervised, Supervised], arrives: bool, code: int
) -> None:
    """Gossip may deliver a configuration before the secret to which it refers."""
    one, _ = hosts
    one.load("t/web")
    document = 'password = { secret = "ring:web.default/password" }'
    with ThreadPoolExecutor() as pool:
        applied = pool.submit(
            stead, one, "config", "apply", "web.default", "-", given=document, code=code
        )
        one.until("the secret is missed", lambda: one.row("web")["degraded"])
        if arrives:
            stead(
                one,
                *("config", "apply", "--secret", "web.default", "password", "--for", member(one)),
                given="late-value",
            )
        applied.result()
    assert (password(one.root) == "late-value") == arrives


def test_a_password_that_does_not_work_is_answered_with_the_reason(
    hosts: tuple[Supervised, Supervised],
) -> None:
    """11, as for any other configuration. The next one repairs it."""
    one, _ = hosts
    lay_package(
        one.root,
        WEB,
        files=FILES
        | {"hooks/run": RUN.replace("exec", 'test "{{cfg.password}}" != wrong || exit 7\nexec')},
    )
    one.load("t/web")
    for value, code, said in (
        ("right", 0, "is applied"),
        ("wrong", 11, "exited with code 7"),
        ("right", 0, "in use by web"),
    ):
        given = ["--for", member(one)] if said == "is applied" else []
        told = stead(
            one,
            "config",
            "apply",
            "--secret",
            "web.default",
            "password",
            *given,
            given=value,
            code=code,
        )
        assert said in told, told


def test_a_group_cannot_refer_to_the_secret_of_another_one(
    hosts: tuple[Supervised, Supervised],
) -> None:
    one, _ = hosts
    one.load("t/web")
    told = stead(
        one,
        "config",
        "apply",
        "web.default",
        given='password = { secret = "ring:api.default/password" }',
        code=3,
    )
    assert "ring:api.default/password belongs to another service group" in told


def test_a_multi_line_secret_keeps_its_final_newline(hosts: tuple[Supervised, Supervised]) -> None:
    """OpenSSH refuses a private key without it."""
    one, _ = hosts
    key = "BEGIN KEY\nQUJD\nEND KEY\n"
    one.load("t/web")
    stead(
        one,
        "config",
        "apply",
        "--secret",
        "web.default",
        "password",
        "--for",
        member(one),
        given=key,
    )
    assert password(one.root) == key
