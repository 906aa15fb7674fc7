"""Test rings (clusters) that mix the current version of Stead with the previous release."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.ports import free_port
from tests.support.released.releases import PREVIOUS, STEAD, extract_release, write_python_wrapper
from tests.support.supervisor.real_supervisor import (
    RUN,
    RealSupervisor,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

RELEASES = [f"t/web/1.0/2026010100000{number}" for number in range(2)]


def test_change_requested_during_a_rollback_reaches_older_members(tmp_path: Path) -> None:
    port, bad_release = free_port(), "t/web/1.1/20260102000000"
    older = (write_python_wrapper(extract_release(PREVIOUS, tmp_path), tmp_path / "python"), *STEAD)
    with ExitStack() as stack:

        def start(name: str, *options: str, stead: tuple[str, ...] = ()) -> RealSupervisor:
            root = Root(tmp_path / name)
            install_package(root, RELEASES[0])
            host = stack.enter_context(
                run_supervisor(root, "--own-user", "--no-mdns", *options, stead=stead)
            )
            host.load(
                "t/web", strategy="rolling", policy={"min_healthy_time": "1s", "deadline": "20s"}
            )
            install_package(
                root,
                bad_release,
                # The bad release crashes after four seconds.
                files={"hooks/run": RUN.replace("exec ", "(sleep 4; kill $$) &\nexec ", 1)},
            )
            return host

        new = start("new", f"--listen-gossip=127.0.0.1:{port}")
        join_options = [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
        hosts = [
            new,
            start("old", *join_options, stead=older),
            start(
                "old-too",
                *join_options[1:],
                f"--listen-gossip=127.0.0.1:{free_port()}",
                stead=older,
            ),
        ]
        new.until(
            "all members are known",
            lambda: new.send_command("deploy status")["groups"][0]["members"] == 3,
        )
        new.send_command("deploy start", group="web.default", release=bad_release, by="ann")
        new.until(
            "the rollback has started",
            lambda: (
                new.send_command("deploy status", group="web.default")["result"]
                in ("turning back", "rolled back")
            ),
        )
        new.send_command(
            "config apply", group="web.default", body=b'word = "second"\n', by="ann", wait_s=0
        )

        def is_up_to_date(host: RealSupervisor) -> bool:
            row = host.service_status("web")
            return (row["release"], row["ready"], host.recorded_events("web")[-1]) == (
                RELEASES[0],
                True,
                "start second",
            )

        new.until(
            "all hosts have the good release and the new configuration",
            lambda: all(map(is_up_to_date, hosts)),
        )
        new.until(
            "the rollout has finished",
            lambda: not new.send_command("deploy status", group="web.default")["open"],
        )
        assert [
            row["result"] for row in new.send_command("deploy history", group="web.default")["rows"]
        ] == ["done", "rolled back"]


def test_tokens_and_configuration_work_on_both_versions(tmp_path: Path) -> None:
    key, port = generate_ring_key("prod", "20260101000000"), free_port()
    older = (write_python_wrapper(extract_release(PREVIOUS, tmp_path), tmp_path / "python"), *STEAD)
    with ExitStack() as stack:

        def start(name: str, own_port: int, stead: tuple[str, ...] = ()) -> RealSupervisor:
            root = Root(tmp_path / name)
            KeyCache.choose(root, {}).store(key)
            install_package(root, RELEASES[0])
            options = ["--own-user", "--no-mdns", f"--hostname={name}", f"--peer=127.0.0.1:{port}"]
            options.append(f"--listen-gossip=127.0.0.1:{own_port}")
            return stack.enter_context(run_supervisor(root, *options, stead=stead))

        def wait_for_tokens(*names: str) -> None:
            for host in (new, old):
                host.until(
                    f"the tokens are {names}",
                    lambda host=host: (
                        tuple(row["name"] for row in host.send_command("sup token list")) == names
                    ),
                )

        new, old = start("new", port), start("old", free_port(), older)
        old.load("t/web")
        # Each version revokes a token that the other one has created.
        first = new.send_command("sup token create", name="ann")
        wait_for_tokens("ann")
        second = old.send_command("sup token create", name="bob")
        wait_for_tokens("ann", "bob")
        unconfirmed = new.send_command("sup token revoke", id=second["id"])["unconfirmed"]
        assert unconfirmed == []
        wait_for_tokens("ann")
        old.send_command("sup token revoke", id=first["id"])
        wait_for_tokens()

        for host, word in ((new, "one"), (old, "two"), (new, "three")):
            host.send_command("config apply", group="web.default", body=f'word = "{word}"'.encode())
            old.until(
                "the configuration is applied",
                lambda word=word: old.recorded_events("web")[-1] == f"start {word}",
            )
        # Join tokens and silences also reach the older host.
        new.send_command("ring token create")
        new.send_command("incident silence", matchers=["host=*"], for_s=600)
        old.until(
            "the older host has the silence", lambda: old.send_command("incident list")["silences"]
        )
        assert len(old.send_command("ring token list")["rows"]) == 1
        assert new.send_command("ring conflicts") == []
