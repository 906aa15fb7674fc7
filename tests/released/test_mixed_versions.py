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
from tests.support.aws.fake_aws import Front
from tests.support.aws.fixtures import aws, front  # noqa: F401  fixtures
from tests.support.ports import free_port
from tests.support.released.releases import RELEASES as VERSIONS

# `first_release` is a fixture.
from tests.support.released.releases import STEAD, code_of, first_release, python_for  # noqa: F401
from tests.support.supervisor.real_supervisor import RUN, Supervised, lay_package, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

RELEASES = [f"t/web/1.0/2026010100000{number}" for number in range(2)]


def test_rollout_with_alarms_is_blocked_if_a_member_does_not_support_them(
    first_release: Path,  # noqa: F811
    tmp_path: Path,
    aws: Front,  # noqa: F811
) -> None:
    """The newer host refuses to start the rollout.

    If the older host starts it, the rollout is paused before the newer host is updated.
    """
    port = free_port()
    with ExitStack() as stack:

        def start(name: str, *options: str, stead: tuple[str, ...] = ()) -> Supervised:
            root = Root(tmp_path / name)
            for ident in RELEASES:
                lay_package(root, ident)
            return stack.enter_context(
                supervised(root, "--own-user", "--no-mdns", *options, stead=stead)
            )

        new = start("new", f"--listen-gossip=127.0.0.1:{port}")
        join_options = [f"--listen-gossip=127.0.0.1:{free_port()}", f"--peer=127.0.0.1:{port}"]
        old = start(
            "old", *join_options, stead=(python_for(first_release, tmp_path / "python"), *STEAD)
        )
        policy: dict[str, Any] = {"min_healthy_time": "1s"}
        new.load("t/web", strategy="rolling", policy={**policy, "alarms": ["errors"]})
        old.load("t/web", strategy="rolling", policy=policy)
        new.until(
            "both members are known", lambda: new.ask("deploy status")["groups"][0]["members"] == 2
        )

        with pytest.raises(ConflictError, match="which ignores --alarm") as caught:
            new.ask("deploy start", group="web.default", release=RELEASES[0], by="ann")
        assert caught.value.next.startswith("run stead sup upgrade on ")
        with pytest.raises(ConflictError, match="which ignores --alarm"):
            new.apply("web.default", 1, 'word = "second"\n')
        assert not new.ask("ring records", prefix="group/web.default/config")["rows"]

        old.ask("deploy start", group="web.default", release=RELEASES[0], by="ann")
        new.until(
            "the rollout is paused",
            lambda: new.ask("deploy status", group="web.default")["result"] == "paused",
        )
        status = new.ask("deploy status", group="web.default")
        assert (
            "which ignores --alarm; next: run stead sup upgrade on that host, then stead rollout "
            "resume web.default" in status["because"]
        )
        assert "alarms errors" in status["policy"]
        assert new.row("web")["release"] == RELEASES[1]
        new.until(
            "the older host sees the pause",
            lambda: old.ask("deploy status", group="web.default")["result"] == "paused",
        )


@pytest.mark.parametrize("version", VERSIONS)
def test_change_requested_during_a_rollback_reaches_older_members(
    version: str, tmp_path: Path
) -> None:
    """Older members may not support queued changes, but must still get the new configuration."""
    port, bad_release = free_port(), "t/web/1.1/20260102000000"
    older = (python_for(code_of(version, tmp_path), tmp_path / "python"), *STEAD)
    with ExitStack() as stack:

        def start(name: str, *options: str, stead: tuple[str, ...] = ()) -> Supervised:
            root = Root(tmp_path / name)
            lay_package(root, RELEASES[0])
            host = stack.enter_context(
                supervised(root, "--own-user", "--no-mdns", *options, stead=stead)
            )
            host.load(
                "t/web", strategy="rolling", policy={"min_healthy_time": "1s", "deadline": "20s"}
            )
            lay_package(
                root,
                bad_release,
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
            "all members are known", lambda: new.ask("deploy status")["groups"][0]["members"] == 3
        )
        new.ask("deploy start", group="web.default", release=bad_release, by="ann")
        new.until(
            "the rollback has started",
            lambda: (
                new.ask("deploy status", group="web.default")["result"]
                in ("turning back", "rolled back")
            ),
        )
        new.ask("config apply", group="web.default", body=b'word = "second"\n', by="ann", wait_s=0)

        def is_up_to_date(host: Supervised) -> bool:
            row = host.row("web")
            return (row["release"], row["ready"], host.notes("web")[-1]) == (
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
            lambda: not new.ask("deploy status", group="web.default")["open"],
        )
        assert [
            row["result"] for row in new.ask("deploy history", group="web.default")["rows"]
        ] == ["done", "rolled back"]


@pytest.mark.parametrize(
    ("version", "confirms_revocations"),
    [("ef783e63", False), ("d3c39a4f", False), ("89ebd8b4", True)],
)
def test_tokens_and_configuration_work_on_both_versions(
    version: str, confirms_revocations: bool, tmp_path: Path
) -> None:
    key, port = generate_ring_key("prod", "20260101000000"), free_port()
    older = (python_for(code_of(version, tmp_path), tmp_path / "python"), *STEAD)
    with ExitStack() as stack:

        def start(name: str, own_port: int, stead: tuple[str, ...] = ()) -> Supervised:
            root = Root(tmp_path / name)
            KeyCache.choose(root, {}).store(key)
            lay_package(root, RELEASES[0])
            options = ["--own-user", "--no-mdns", f"--hostname={name}", f"--peer=127.0.0.1:{port}"]
            options.append(f"--listen-gossip=127.0.0.1:{own_port}")
            return stack.enter_context(supervised(root, *options, stead=stead))

        def wait_for_tokens(*names: str) -> None:
            for host in (new, old):
                host.until(
                    f"the tokens are {names}",
                    lambda host=host: (
                        tuple(row["name"] for row in host.ask("sup token list")) == names
                    ),
                )

        new, old = start("new", port), start("old", free_port(), older)
        old.load("t/web")
        first = new.ask("sup token create", name="ann")
        wait_for_tokens("ann")
        second = old.ask("sup token create", name="bob")
        wait_for_tokens("ann", "bob")
        unconfirmed = new.ask("sup token revoke", id=second["id"])["unconfirmed"]
        assert len(unconfirmed) == (0 if confirms_revocations else 1)
        assert all(host.startswith("old") for host in unconfirmed)
        wait_for_tokens("ann")
        old.ask("sup token revoke", id=first["id"])
        wait_for_tokens()

        for host, word in ((new, "one"), (old, "two"), (new, "three")):
            host.ask("config apply", group="web.default", body=f'word = "{word}"'.encode())
            old.until(
                "the configuration is applied",
                lambda word=word: old.notes("web")[-1] == f"start {word}",
            )
        new.ask("ring token create")
        new.ask("incident silence", matchers=["host=*"], for_s=600)
        old.until("the older host has the silence", lambda: old.ask("incident list")["silences"])
        assert len(old.ask("ring token list")["rows"]) == 1
        assert new.ask("ring conflicts") == []
        if not confirms_revocations:  # These releases do not support expulsion either.
            with pytest.raises(ConflictError):
                new.ask("ring expel", member="0" * 32)
