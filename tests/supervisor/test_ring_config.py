"""Tests for replicating configuration, files and binds between two real supervisors.

A ring is a cluster of supervisors. A bind is a dependency on another service group, whose members a
service's config templates can list.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError, ServiceError
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import (
    RECONFIGURE,
    SERVICE_TOML,
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = pytest.mark.slow

WEB, REDIS = "t/web/1.0/20260101000000", "t/redis/1.0/20260101000000"
SHORT_WORD_SCHEMA = """{"type": "object", "properties": {"word": {"type": "string", "maxLength": 8}, "crash": {"type": "boolean"},
  "stubborn": {"type": "boolean"}, "python": {"type": "string"}, "password": {"type": "string", "secret": true}}}"""  # noqa: E501


@contextmanager
def two_hosts(tmp_path: Path, *options: str) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    """Yield two supervisors that have formed a ring without an encryption key."""
    ports = [free_port(), free_port()]
    roots_and_addresses = [
        (Root(tmp_path / name), f"127.0.0.1:{port}")
        for name, port in zip(("one", "two"), ports, strict=True)
    ]
    with (
        run_supervisor(
            roots_and_addresses[0][0],
            f"--listen-gossip={roots_and_addresses[0][1]}",
            "--http-disable",
            *options,
        ) as host_a,
        run_supervisor(
            roots_and_addresses[1][0],
            f"--listen-gossip={roots_and_addresses[1][1]}",
            f"--peer={roots_and_addresses[0][1]}",
            "--http-disable",
            *options,
        ) as host_b,
    ):
        host_a.until(
            "both hosts are connected",
            lambda: all(
                host.send_command("ring status")["counts"]["alive"] == 2
                for host in (host_a, host_b)
            ),
        )
        yield host_a, host_b


def read_config(host: RealSupervisor, name: str = "web") -> dict[str, object]:
    content: dict[str, object] = json.loads(
        (host.root.service(name) / "config" / "service.json").read_text()
    )
    return content


def test_configuration_is_merged_accepted_by_all_and_reverted(tmp_path: Path) -> None:
    """Partial changes from different hosts are merged, and any earlier version can be restored."""
    for name in ("one", "two"):
        install_package(Root(tmp_path / name), WEB, files={"hooks/reconfigure": RECONFIGURE})
    with two_hosts(tmp_path) as (host_a, host_b):
        for host in (host_a, host_b):
            host.load("t/web")
        # Each of the two hosts publishes a host record and a service record.
        host_a.until("both members are published", lambda: len(list_member_records(host_a)) >= 4)
        result = host_a.send_command(
            "config apply",
            group="web.default",
            body=b'word = "second"\n',
            by="ann",
            why="first try",
        )
        # `accepted` and `rendered` count hosts.
        assert (result["version"], result["accepted"], result["rendered"], result["failed"]) == (
            1,
            2,
            2,
            [],
        )
        result = host_b.send_command(
            "config apply", group="web.default", body=b"stubborn = true\n", by="bob"
        )
        assert (result["version"], result["accepted"], result["rendered"]) == (2, 2, 2)
        assert [
            (read_config(host)["word"], read_config(host)["stubborn"]) for host in (host_a, host_b)
        ] == [("second", True)] * 2
        # Repeating a change creates no version, and expecting an outdated version is a conflict.
        repeated = host_a.send_command(
            "config apply", group="web.default", body=b"stubborn = true\n"
        )
        assert (repeated["version"], repeated["changed"]) == (2, False)
        with pytest.raises(ConflictError) as caught:
            host_a.send_command(
                "config apply", group="web.default", body=b"stubborn = false\n", expect=1
            )
        assert caught.value.data["current"] == 2
        # Version 3 resets `word` to its default, and version 4 restores version 2.
        host_b.send_command("config apply", group="web.default", body=b"", unset=["word"])
        assert (read_config(host_a)["word"], read_config(host_a)["stubborn"]) == ("first", True)
        assert host_a.send_command("config revert", group="web.default", version=2)["version"] == 4
        assert [read_config(host)["word"] for host in (host_a, host_b)] == ["second"] * 2

        def list_version_usage() -> list[tuple[int, int]]:
            return [
                (row["version"], row["members"])
                for row in host_b.send_command("config history", group="web.default")["rows"]
            ]

        host_b.until(
            "both members report version 4",
            lambda: list_version_usage() == [(4, 2), (3, 0), (2, 0), (1, 0)],
        )
        rows = host_b.send_command("config history", group="web.default")["rows"]
        assert (rows[-1]["why"], rows[-1]["by"].partition("@")[0], rows[0]["changed"]) == (
            "first try",
            "ann",
            ["word"],
        )
        diff = host_a.send_command("config diff", group="web.default", versions=[1])
        assert (diff["from"], diff["to"], diff["rows"]) == (
            1,
            4,
            [{"key": "stubborn", "before": None, "after": True}],
        )


def test_member_that_rejects_version_keeps_previous_one_across_restarts(
    tmp_path: Path,
) -> None:
    """The error names the host and the reason, and the service keeps running on both hosts."""
    install_package(Root(tmp_path / "one"), WEB)
    install_package(Root(tmp_path / "two"), WEB, files={"config.schema.json": SHORT_WORD_SCHEMA})
    with two_hosts(tmp_path) as (host_a, host_b):
        for host in (host_a, host_b):
            host.load("t/web")
        # Each of the two hosts publishes a host record and a service record.
        host_a.until("both members are published", lambda: len(list_member_records(host_a)) >= 4)
        host_a.send_command("config apply", group="web.default", body=b'word = "short"\n')
        pid = host_b.service_status("web")["pid"]
        expected_error = (
            r"applied on 1 of 2 hosts; failed on .* version 2 .* \(using version 1\): .*word"
        )
        with pytest.raises(ServiceError, match=expected_error) as caught:
            host_a.send_command(
                "config apply", group="web.default", body=b'word = "much too long"\n'
            )
        assert "config revert web.default 1" in caught.value.next
        assert (
            read_config(host_a)["word"],
            read_config(host_b)["word"],
            host_b.service_status("web")["pid"],
        ) == (
            "much too long",
            "short",
            pid,
        )
        assert (
            "configuration version 2 was not applied (using version 1)"
            in host_b.service_status("web")["degraded"]
        )
        # The rejecting host stays on version 1 when its service and its supervisor restart.
        host_b.send_command("stop", name="web")
        assert host_b.send_command("start", name="web")["state"] == "ready"
        host_b.kill_supervisor()
        host_b.until_listed("web", "ready")
        assert (read_config(host_b)["word"], host_b.service_status("web")["config"]) == ("short", 1)
        assert "using version 1" in host_b.service_status("web")["degraded"]
        response = host_b.send_command("config show", target="web")
        assert (response["version"], response["newest"], response["config"]["word"]) == (
            1,
            2,
            "short",
        )
        host_a.send_command("config apply", group="web.default", body=b'word = "fits"\n')
        assert (read_config(host_b)["word"], host_b.service_status("web")["degraded"]) == (
            "fits",
            None,
        )


def test_binds_follow_readiness_on_the_other_host(tmp_path: Path) -> None:
    """A stopped member is removed from its client's configuration, and added again on start."""
    all_words = '{{~#each bind.redis.members}}"{{cfg.word}}"{{#unless @last}},{{/unless}}{{~/each}}'
    template = config_template(
        f', "first": "{{{{bind.redis.first.cfg.word}}}}", "all": [{all_words}]'
    )
    for name in ("one", "two"):
        install_package(Root(tmp_path / name), REDIS, metafiles={"EXPORTS": "word=word\n"})
    files = {"config/service.json": template, "hooks/reconfigure": RECONFIGURE}
    install_package(Root(tmp_path / "two"), WEB, files=files, metafiles={"BINDS": "redis=word\n"})
    with two_hosts(tmp_path) as (host_a, host_b):
        for host, word in ((host_a, "A"), (host_b, "B")):
            user_config = host.root.user_config("redis")
            user_config.parent.mkdir(parents=True)
            user_config.write_text(f'word = "{word}"\n')
        host_b.load("t/web", wait_s=0, binds=["redis:redis.default"])
        host_a.load("t/redis")
        host_b.until_state("web", "ready")
        assert (read_config(host_b)["first"], read_config(host_b)["all"]) == ("A", ["A"])
        host_b.load("t/redis")
        host_b.until(
            "both members are listed",
            lambda: read_config(host_b)["all"] in (["A", "B"], ["B", "A"]),
        )
        pid = host_b.service_status("web")["pid"]
        host_b.send_command("unload", name="redis")
        host_b.until("one member is listed", lambda: read_config(host_b)["all"] == ["A"])
        host_a.send_command("stop", name="redis")
        host_b.until("no member is listed", lambda: read_config(host_b)["all"] == [])
        # `first` keeps the last known member, and the client is not restarted.
        assert (read_config(host_b)["first"], host_b.service_status("web")["pid"]) == ("A", pid)
        assert "redis.default" in host_b.service_status("web")["degraded"]
        host_a.send_command("start", name="redis")
        host_b.until("the member is listed again", lambda: read_config(host_b)["all"] == ["A"])
        assert host_b.service_status("web")["degraded"] is None


def test_supervisor_crash_causes_no_restart_or_reconfiguration(tmp_path: Path) -> None:
    """No rendered file changes, whether the crash is on the provider's or the client's host."""
    peers = '{{~#each svc.members}}"{{member_id}}"{{#unless @last}},{{/unless}}{{~/each}}'
    bound = '{{~#each bind.redis.members}}"{{cfg.word}}"{{#unless @last}},{{/unless}}{{~/each}}'
    check = f"{SERVICE_TOML}[health]\nexec = 'sleep 0.5'\ninterval_s = 1\n"
    # Without a reconfigure hook, the two members could keep triggering each other's restarts.
    files = {
        "config/service.json": config_template(f', "peers": [{peers}], "feeders": [{bound}]'),
        "hooks/reconfigure": RECONFIGURE,
    }
    for name in ("one", "two"):
        install_package(
            Root(tmp_path / name), WEB, files=files, metafiles={"BINDS_OPTIONAL": "redis=word\n"}
        )
    install_package(
        Root(tmp_path / "one"),
        REDIS,
        metafiles={"EXPORTS": "word=word\n"},
        files={"service.toml": check},
    )
    # Use WAN timeouts, because a new supervisor may take seconds to start on a busy machine.
    with two_hosts(tmp_path, "--network=wan") as (host_a, host_b):
        host_a.load("t/redis")
        for host in (host_a, host_b):
            host.load("t/web", binds=["redis:redis.default"], binding_mode="relaxed")
        both = (host_a, host_b)
        host_a.until(
            "all peers and binds are rendered",
            lambda: all(
                (len(read_config(host)["peers"]), read_config(host)["feeders"]) == (2, ["first"])
                for host in both
            ),
        )
        host_a.until(
            "both services are ready",
            lambda: all(host.service_status("web")["state"] == "ready" for host in both),
        )
        host_a.until(
            "the peer lists are saved",
            lambda: all((host.root.sup / "ring" / "members").exists() for host in both),
        )
        first = host_b.send_command("config apply", group="web.default", body=b"crash = false\n")
        assert (first["accepted"], first["rendered"]) == (2, 2), "no hook may be pending"
        notes = [host.recorded_events("web") for host in both]
        mtimes = [get_config_mtime(host) for host in both]
        for host in both:
            host.kill_supervisor()
            host_a.until(
                "both hosts are connected again",
                lambda: all(
                    peer.send_command("ring status")["counts"]["alive"] == 2 for peer in both
                ),
            )
            host_a.until(
                "all records are republished",
                # There are two host records, two for web and one for redis.
                lambda: all(len(list_member_records(peer)) == 5 for peer in both),
            )
            host_a.until(
                "redis is healthy again",
                lambda: host_a.service_status("redis")["health"] == "healthy",
            )
        repeated = host_b.send_command(
            "config apply", group="web.default", body=b"stubborn = false\n"
        )
        assert (repeated["accepted"], repeated["rendered"]) == (2, 2), (
            "both hosts must render again"
        )
        assert [host.recorded_events("web") for host in both] == notes
        assert [get_config_mtime(host) for host in both] == mtimes


def list_member_records(host: RealSupervisor) -> list[str]:
    """Return the keys of the replicated host and service records that this host has received."""
    return [
        row["key"]
        for row in host.send_command("ring records", prefix="member/")["rows"]
        if row["key"].split("/")[2] in ("host", "service")
    ]


def get_config_mtime(host: RealSupervisor) -> int:
    return (host.root.service("web") / "config" / "service.json").stat().st_mtime_ns


def test_uploaded_files_reach_current_and_future_members(tmp_path: Path) -> None:
    hook = (
        "#!/bin/sh\ncat {{pkg.svc_files_path}}/* >> {{pkg.svc_data_path}}/seen\n"
        "echo . >> {{pkg.svc_data_path}}/seen\n"
    )
    for name in ("one", "two"):
        install_package(Root(tmp_path / name), WEB, files={"hooks/file-updated": hook})
    with two_hosts(tmp_path) as (host_a, host_b):
        host_a.load("t/web")
        local_file = host_a.root.service("web") / "files" / "own.txt"
        local_file.write_text("its own\n")
        hook_output = host_a.root.service("web") / "data" / "seen"
        result = host_b.send_command(
            "file upload", group="web.default", name="list.txt", data=b"a\n", by="ann"
        )
        assert (result["version"], result["changed"]) == (1, True)
        assert (
            host_b.send_command("file upload", group="web.default", name="list.txt", data=b"a\n")[
                "changed"
            ]
            is False
        )
        delivered_paths = [
            host.root.service("web") / "files" / "list.txt" for host in (host_a, host_b)
        ]
        host_a.until("the file is delivered", delivered_paths[0].exists)
        host_a.until(
            "the hook has run",
            lambda: hook_output.exists() and hook_output.read_text() == "a\nits own\n.\n",
        )
        host_b.load("t/web")
        assert delivered_paths[1].read_bytes() == b"a\n"
        assert delivered_paths[1].stat().st_mode & 0o007 == 0
        host_a.send_command("file upload", group="web.default", name="list.txt", data=b"b\n")
        host_b.until("the file is updated", lambda: delivered_paths[1].read_bytes() == b"b\n")
        (row,) = host_b.send_command("file list", group="web.default")["rows"]
        assert (row["name"], row["version"], row["size"]) == ("list.txt", 2, 2)
        host_b.send_command("file remove", group="web.default", name="list.txt")
        host_a.until(
            "the file is removed on both hosts",
            lambda: not any(path.exists() for path in delivered_paths),
        )
        assert local_file.read_text() == "its own\n"
        with pytest.raises(NotFoundError):
            host_a.send_command("file remove", group="web.default", name="list.txt")


def test_rejected_file_is_reverted_on_all_hosts(tmp_path: Path) -> None:
    """An example is a certificate without its key. A later valid upload still succeeds."""
    rejecting_hook = (
        "#!/bin/sh\nif grep -l bad {{pkg.svc_files_path}}/*; then echo 'no key in site.pem' >&2; "
        "exit 1; fi\n"
    )
    for name in ("one", "two"):
        install_package(Root(tmp_path / name), WEB, files={"hooks/file-updated": rejecting_hook})
    with two_hosts(tmp_path) as (host_a, host_b):
        for host in (host_a, host_b):
            host.load("t/web")
        assert (
            host_a.send_command(
                "file upload", group="web.default", name="site.pem", data=b"good\n"
            )["hosts"]
            == 2
        )

        def upload_bad_file(host: RealSupervisor, name: str) -> str:
            with pytest.raises(
                ServiceError, match=r"exited with code 1.*no key in site\.pem"
            ) as error:
                host.send_command("file upload", group="web.default", name=name, data=b"bad\n")
            assert error.value.next == "stead svc logs web --hook file-updated"
            return str(error.value)

        def read_on_both_hosts(name: str) -> list[bytes | None]:
            paths = [host.root.service("web") / "files" / name for host in (host_a, host_b)]
            return [path.read_bytes() if path.exists() else None for path in paths]

        assert "the previous file was restored as version 3" in upload_bad_file(host_a, "site.pem")
        host_a.until(
            "the file is restored", lambda: read_on_both_hosts("site.pem") == [b"good\n"] * 2
        )
        assert "the file was removed" in upload_bad_file(host_b, "new.pem")
        host_a.until("the new file is removed", lambda: read_on_both_hosts("new.pem") == [None] * 2)
        # Upload from the host that removed the bad file, which may still be in transit to the
        # other.
        host_b.until(
            "version 3 is replicated",
            lambda: (
                host_b.send_command("file list", group="web.default")["rows"][0]["version"] == 3
            ),
        )
        assert (
            host_b.send_command(
                "file upload", group="web.default", name="site.pem", data=b"better\n"
            )["version"]
            == 4
        )


def test_group_can_be_configured_before_it_has_members(tmp_path: Path) -> None:
    """The configuration comes from a host without the service and survives a full restart."""
    install_package(Root(tmp_path / "two"), WEB)
    with two_hosts(tmp_path) as (host_a, host_b):
        assert (
            host_a.send_command("config apply", group="web.default", body=b'word = "seed"\n')[
                "accepted"
            ]
            == 0
        )
        host_b.until(
            "the configuration is replicated",
            lambda: host_b.send_command("ring records", prefix="group/")["rows"],
        )
        # This host does not have the package, so it knows no schema.
        assert host_a.send_command("config show", target="web.default")["schema"] is False
    with run_supervisor(Root(tmp_path / "two"), "--http-disable") as host_b:
        host_b.load("t/web")
        assert (read_config(host_b)["word"], host_b.service_status("web")["config"]) == ("seed", 1)
        origin = host_b.send_command("config show", target="web", why="word")["why"]
        assert [
            (row["layer"], row["value"], row["wins"]) for row in origin if row["value"] is not None
        ] == [
            ("version 1 of web.default", "seed", True),
            ("package", "first", False),
        ]
