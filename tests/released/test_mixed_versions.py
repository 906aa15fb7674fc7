"""Test rings (clusters) that mix the current version of Stead with earlier releases.

An option that an older member does not support must never be ignored silently.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import ConflictError
from tests.support.aws.fake_aws import AwsProxy
from tests.support.aws.fixtures import aws, aws_proxy  # noqa: F401  fixtures
from tests.support.ports import free_port
from tests.support.released.releases import RELEASES as VERSIONS

# `first_release` is a fixture.
from tests.support.released.releases import (  # noqa: F401
    STEAD,
    extract_release,
    first_release,
    write_python_wrapper,
)
from tests.support.supervisor.real_supervisor import (
    RUN,
    RealSupervisor,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

RELEASES = [f"t/web/1.0/2026010100000{number}" for number in range(2)]


def test_rollout_with_alarms_is_blocked_if_a_member_does_not_support_them(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
    aws: AwsProxy,  # noqa: F811
) -> None:
    """The newer host refuses to start the rollout.

    If the older host starts it, the rollout is paused before the newer host is updated.
    """
    port = free_port()
    with ExitStack() as stack:

        def start(name: str, *options: str, stead: tuple[str, ...] = ()) -> RealSupervisor:
            root = Root(tmp_path / name)
            for ident in RELEASES:
                install_package(root, ident)
            return stack.enter_context(
                run_supervisor(root, "--own-user", "--no-mdns", *options, stead=stead)
            )

        new = start("new", f"--listen-gossip=127.0.0.1:{port}")
        join_options = [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
        old = start(
            "old",
            *join_options,
            stead=(write_python_wrapper(first_release, tmp_path / "python"), *STEAD),
        )
        policy: dict[str, Any] = {"min_healthy_time": "1s"}
        new.load("t/web", strategy="rolling", policy={**policy, "alarms": ["errors"]})
        old.load("t/web", strategy="rolling", policy=policy)
        new.until(
            "both members are known",
            lambda: new.send_command("deploy status")["groups"][0]["members"] == 2,
        )

        with pytest.raises(ConflictError, match="which ignores --alarm") as caught:
            new.send_command("deploy start", group="web.default", release=RELEASES[0], by="ann")
        # `next` is the step that the error suggests.
        assert caught.value.next.startswith("run stead sup upgrade on ")
        with pytest.raises(ConflictError, match="which ignores --alarm"):
            new.apply("web.default", 1, 'word = "second"\n')
        assert not new.send_command("ring records", prefix="group/web.default/config")["rows"]

        old.send_command("deploy start", group="web.default", release=RELEASES[0], by="ann")
        new.until(
            "the rollout is paused",
            lambda: new.send_command("deploy status", group="web.default")["result"] == "paused",
        )
        status = new.send_command("deploy status", group="web.default")
        assert (
            "which ignores --alarm; next: run stead sup upgrade on that host, then stead rollout "
            "resume web.default" in status["because"]
        )
        assert "alarms errors" in status["policy"]
        # The newer host still runs the release with which it started.
        assert new.service_status("web")["release"] == RELEASES[1]
        new.until(
            "the older host sees the pause",
            lambda: old.send_command("deploy status", group="web.default")["result"] == "paused",
        )


@pytest.mark.parametrize("version", VERSIONS)
def test_change_requested_during_a_rollback_reaches_older_members(
    version: str, tmp_path: Path
) -> None:
    """Older members may not support queued changes, but must still get the new configuration."""
    port, bad_release = free_port(), "t/web/1.1/20260102000000"
    older = (write_python_wrapper(extract_release(version, tmp_path), tmp_path / "python"), *STEAD)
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


@pytest.mark.parametrize(
    ("version", "confirms_revocations"),
    [("ef783e63", False), ("d3c39a4f", False), ("89ebd8b4", True)],
)
def test_tokens_and_configuration_work_on_both_versions(
    version: str, confirms_revocations: bool, tmp_path: Path
) -> None:
    key, port = generate_ring_key("prod", "20260101000000"), free_port()
    older = (write_python_wrapper(extract_release(version, tmp_path), tmp_path / "python"), *STEAD)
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
        assert len(unconfirmed) == (0 if confirms_revocations else 1)
        assert all(host.startswith("old") for host in unconfirmed)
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
        if not confirms_revocations:  # These releases do not support expulsion either.
            with pytest.raises(ConflictError):
                new.send_command("ring expel", member="0" * 32)
