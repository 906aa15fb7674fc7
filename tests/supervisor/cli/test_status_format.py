"""Tests of how `stead svc status` classifies services and formats its output."""

from __future__ import annotations

from typing import Any

import pytest

from steadlib.cli.console import RED
from steadlib.cli.text_layout import display_width
from steadlib.messages import from_plain, to_plain
from supervisor.cli.status_format import (
    StatusLevel,
    TableRow,
    describe_problems,
    format_habitat_table,
    format_service_detail,
    format_short_duration,
    format_status_table,
    get_service_level,
    summarize_service,
)

# `because` is the reason for the current state, and `why` lists recent state changes.
HEALTHY: dict[str, Any] = {
    "service": "web",
    "desired": "up",
    "state": "ready",
    "health": "healthy",
    "because": "healthy",
    "why": [],
}
JOB: dict[str, Any] = {
    **HEALTHY,
    "state": "scheduled",
    "health": "unknown",
    "schedule": "every 1h",
    "runs": [],
}


def parse_row(fields: dict[str, Any]) -> TableRow:
    return from_plain({"host_name": fields.get("host", ""), **fields}, TableRow, thing="row")


def test_each_load_balancer_gets_one_line() -> None:
    """The reason why a load balancer sends no traffic is shown separately, under `degraded`."""
    balancers = [
        {"load_balancer": "b", "ok": True, "because": "i-1:80 is healthy"},
        {"load_balancer": "a", "ok": False, "because": "x"},
        {"load_balancer": "c"},
    ]
    row = {**HEALTHY, "since": "", "load_balancers": balancers, "hooks": {}}
    lines = [
        line.strip()
        for line in format_service_detail(
            parse_row(row), width=100, now=0.0, paint=lambda word, _: word
        )
    ]
    assert [line for line in lines if "load balancers" in line] == [
        "load balancers  b: i-1:80 is healthy"
    ]
    assert [line for line in lines if "not sending" in line] == [
        "a: not sending traffic",
        "c: not sending traffic",
    ]


def make_job_run(outcome: str, *, ended: bool = True) -> dict[str, Any]:
    return {
        "id": "1",
        "because": "",
        "outcome": outcome,
        "ended": "2026-01-01T00:00:00Z" if ended else None,
    }


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, StatusLevel.WELL),
        ({"state": "starting", "health": "unknown"}, StatusLevel.PENDING),
        ({"state": "initializing", "health": "unknown"}, StatusLevel.PENDING),
        ({"state": "waiting", "health": "unknown"}, StatusLevel.PENDING),
        ({"health": "unknown"}, StatusLevel.PENDING),
        ({"health": "unhealthy"}, StatusLevel.FAILED),
        ({"state": "backoff", "health": "unknown"}, StatusLevel.FAILED),
        ({"state": "crash-looping", "health": "unknown"}, StatusLevel.FAILED),
        ({"state": "starting", "health": "unknown", "failures": 3}, StatusLevel.FAILED),
        ({"failures": 3}, StatusLevel.WELL),  # It has recovered.
        ({"quarantined": "me/web/1.1/20260101000000"}, StatusLevel.FAILED),
        ({"spec_error": "web.spec: is not TOML"}, StatusLevel.FAILED),
        (
            {"spec_error": "web.spec: is not TOML", "desired": None, "state": "invalid-spec"},
            StatusLevel.FAILED,
        ),
        ({"desired": "down", "state": "down", "health": "unknown"}, StatusLevel.STOPPED),
        ({"desired": "down", "state": "stopping"}, StatusLevel.STOPPED),
        ({"desired": "unloaded", "state": "draining"}, StatusLevel.STOPPED),
        ({"degraded": "redis.default has no member"}, StatusLevel.NOTICE),
        ({"notice": "runs as root"}, StatusLevel.NOTICE),
        ({"available": "me/web/1.1/20260101000000"}, StatusLevel.NOTICE),
    ],
)
def test_service_level_depends_on_state_health_release_and_spec(
    changes: dict[str, Any], expected: StatusLevel
) -> None:
    """`--check` succeeds for working and for stopped services."""
    row = parse_row({**HEALTHY, **changes})
    assert get_service_level(row) is expected
    assert bool(describe_problems([parse_row(HEALTHY), row])) == (
        expected in (StatusLevel.FAILED, StatusLevel.PENDING)
    )


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, StatusLevel.WELL),
        (
            {"state": "running", "runs": [make_job_run("ok"), make_job_run("begun", ended=False)]},
            StatusLevel.WELL,
        ),
        ({"runs": [make_job_run("failed"), make_job_run("ok")]}, StatusLevel.WELL),
        ({"runs": [make_job_run("stopped")]}, StatusLevel.WELL),
        ({"runs": [make_job_run("ok"), make_job_run("failed")]}, StatusLevel.FAILED),
        (
            {
                "state": "running",
                "runs": [make_job_run("timed out"), make_job_run("begun", ended=False)],
            },
            StatusLevel.FAILED,
        ),
        ({"runs": [make_job_run("unknown")]}, StatusLevel.FAILED),
        ({"state": "waiting"}, StatusLevel.PENDING),
        (
            {"desired": "down", "state": "down", "runs": [make_job_run("failed")]},
            StatusLevel.STOPPED,
        ),
    ],
)
def test_job_level_depends_on_its_last_run(changes: dict[str, Any], expected: StatusLevel) -> None:
    """Between its runs a job is not ready, which is normal."""
    assert get_service_level(parse_row({**JOB, **changes})) is expected


def test_a_host_without_services_has_no_problems() -> None:
    assert describe_problems([]) == []


# --- the table on a terminal

NOW = 1_766_000_000.0  # 2025-12-17T19:33:20Z
CRASH_REASON = "the process exited with code 1, 5 times in 13 s; next start in 12.4 s"
LAST_LINES = [
    "serving /srv/hab/pkgs/me/gosite/1.0.0/20261218150612/share/public",
    "listen tcp 127.0.0.1:8900: bind: address already in use",
]


def row(name: str, **changes: Any) -> TableRow:
    defaults = {
        "pid": 31603,
        "since": "2025-12-17T19:28:20Z",
        "because": "healthy",
        "release": f"me/{name}/1.0.0/20261218150409",
        "why": [],
    }
    return parse_row({**HEALTHY, **defaults, "service": name, "hooks": {}, **changes})


ROWS = [
    row("fastshop"),
    row(
        "gosite",
        state="crash-looping",
        health="unknown",
        pid=None,
        because=f"{CRASH_REASON}; last lines: {' | '.join(LAST_LINES)}; degraded: no redis",
        summary=CRASH_REASON,
        last_lines=LAST_LINES,
        degraded="no redis",
        failures=5,
    ),
    row("idle", desired="down", state="down", pid=None),
    row(
        "postgresql-exporter",
        notice="user hab does not exist, so it runs as root",
        available="core/postgresql/17",
    ),
    row("sick\x1b[2J", health="unhealthy", because="unhealthy: HTTP 500"),
    row("slow", state="starting", health="unknown", because="process 7 is up"),
    row("sweep", state="scheduled", schedule="every 1h", runs=[], next_run="2025-12-17T21:33:20Z"),
]


def no_color(word: str, _: str) -> str:
    return word


def test_the_table_shows_problems_first() -> None:
    """The order is: failed, starting, with a notice, healthy, stopped."""
    lines = format_status_table(ROWS, width=80, now=NOW, paint=no_color)
    assert lines == [
        "service              state          since  pid    release",
        "gosite               crash-looping  5m     -      1.0.0/20261218150409",
        "    the process exited with code 1, 5 times in 13 s; next start in 12.4 s",
        "    | serving /srv/hab/pkgs/me/gosite/1.0.0/20261218150612/share/public",
        "    | listen tcp 127.0.0.1:8900: bind: address already in use",
        "    degraded: no redis",
        "sick\\x1b[2J          unhealthy      5m     31603  1.0.0/20261218150409",
        "    unhealthy: HTTP 500",
        "slow                 starting       5m     31603  1.0.0/20261218150409",
        "    process 7 is up",
        "postgresql-exporter  ready          5m     31603  1.0.0/20261218150409",
        "    notice: user hab does not exist, so it runs as root",
        "    newer release: core/postgresql/17",
        "fastshop             ready          5m     31603  1.0.0/20261218150409",
        "sweep                scheduled      in 2h  31603  1.0.0/20261218150409",
        "idle                 down           5m     -      1.0.0/20261218150409",
        "next: stead why gosite, stead svc logs gosite",
    ]


def test_extra_processes_are_listed_below_their_service() -> None:
    """A failed job counts as a problem even if the main process is healthy."""
    nightly = {
        **JOB,
        "process": "nightly",
        "since": "",
        "pid": None,
        "restarts": 0,
        "runs": [make_job_run("failed")],
        "because": "exited with code 3",
    }
    shop = row(
        "shop",
        processes=[
            nightly,
            {
                **nightly,
                "process": "worker",
                "state": "ready",
                "health": "healthy",
                "pid": 7,
                "runs": [],
            },
        ],
    )
    lines = format_status_table([row("web"), shop], width=120, now=0.0, paint=no_color)
    assert [line[:11].rstrip() for line in lines if "next:" not in line] == [
        "service",
        "shop",
        "  nightly",
        "    exited",
        "  worker",
        "web",
    ]
    assert lines[-1] == "next: stead why shop, stead svc logs shop --process nightly"
    assert describe_problems([shop]) == ["shop, process nightly: exited with code 3"]


def test_releases_of_one_version_are_distinguishable_in_80_columns() -> None:
    """Many releases share the default version 0.1.0, so their timestamps must stay visible."""
    for name in ("invoices", "a-service-with-quite-a-long-name"):
        rows = [
            row(name, release=f"me/{name}/0.1.0/{release}")
            for release in ("20261221065834", "20261221071118")
        ]
        lines = format_status_table(rows, width=80, now=NOW, paint=no_color)
        assert all(display_width(line) <= 80 for line in lines)
        assert len({line.split()[-1] for line in lines if "0.1.0" in line}) == 2


def test_services_of_several_hosts_have_a_column_for_the_host() -> None:
    rows = [
        row("web", host="web-2"),
        row("web", host="web-1"),
        row("db", host="db-1", state="crash-looping", because="exit code 1", pid=None),
    ]
    assert format_status_table(rows, width=80, now=NOW, paint=no_color) == [
        "service  state          host   since  pid    release",
        "db       crash-looping  db-1   5m     -      me/db/1.0.0/20261218150409",
        "    exit code 1",
        "web      ready          web-1  5m     31603  me/web/1.0.0/20261218150409",
        "web      ready          web-2  5m     31603  me/web/1.0.0/20261218150409",
        "next: stead --on db-1 why db, stead --on db-1 svc logs db",
    ]


def test_a_notice_of_many_services_is_shown_once() -> None:
    """Without the user hab every service has the same notice."""
    notice = "runs as root: user hab does not exist on this host"
    names = ("web", "shop", "mail")
    lines = format_status_table(
        [
            *(row(name, notice=notice) for name in names),
            row("idle", desired="down", state="down", notice=notice),
        ],
        width=80,
        now=NOW,
        paint=no_color,
    )
    # The notice follows the header and the four services, and omits the stopped one.
    assert lines[5:] == [
        "notice: runs as root: user hab does not exist on this host: mail, shop, web"
    ]
    assert [
        line
        for line in format_status_table(
            [row("web", notice=notice)], width=80, now=NOW, paint=no_color
        )
        if "notice" in line
    ] == [f"    notice: {notice}"]


def test_a_release_that_is_held_back_from_the_group_is_shown() -> None:
    """After a rollback all members are ready and healthy, so nothing else shows the rejected
    release.
    """
    held = "me/web/2 is quarantined until channel stable has a different release: it failed on h1"
    rolled_back = row("web", held_back=held, available="me/web/2", update=held)
    assert format_status_table([rolled_back], width=120, now=NOW, paint=no_color)[2:] == [
        f"    update held back: {held}"
    ]
    assert (
        sum(
            "is quarantined" in line
            for line in format_service_detail(rolled_back, width=100, now=NOW, paint=no_color)
        )
        == 1
    )
    assert get_service_level(rolled_back) is StatusLevel.NOTICE


def test_a_release_that_failed_on_this_host_is_shown_in_the_table() -> None:
    """The old release is ready and healthy again, so nothing else shows the failure."""
    bad = "me/web/1.1/20260101000000"
    lines = format_status_table(
        [
            row(
                "web",
                quarantined=bad,
                update=f"{bad} is quarantined until channel stable has a different release",
            )
        ],
        width=120,
        now=NOW,
        paint=no_color,
    )
    assert lines[2:3] == [
        f"    quarantine: {bad} is quarantined until channel stable has a different release"
    ]


def test_summary_includes_the_reason_and_the_last_log_line() -> None:
    """The last line of `stead why` must explain the problem by itself."""
    failing, unhealthy, healthy = (
        next(service for service in ROWS if service.service.startswith(name))
        for name in ("gosite", "sick", "fastshop")
    )
    assert (
        summarize_service(failing)
        == f"crash-looping: {CRASH_REASON}; last log line: {LAST_LINES[-1]}; degraded: no redis"
    )
    assert summarize_service(unhealthy) == "unhealthy: HTTP 500"
    assert summarize_service(healthy) == "ready: healthy"


@pytest.mark.parametrize("width", [50, 60, 80, 100, 132, 200])
def test_columns_are_the_same_at_every_terminal_width(width: int) -> None:
    """In a narrow terminal, the release is shortened and long reasons wrap."""
    lines = format_status_table(ROWS, width, NOW, no_color)
    assert lines[0].split() == ["service", "state", "since", "pid", "release"]
    assert all(display_width(line) <= width or len(line.split()) <= 2 for line in lines), (
        "only an unbreakable word may exceed the width"
    )
    state_column = lines[0].index("state")
    assert [
        line[state_column:].split()[0]
        for line in lines
        if line.startswith(("gosite", "slow", "idle"))
    ] == [
        "crash-looping",
        "starting",
        "down",
    ]
    assert ("me/gosite/1.0.0/20261218150409" in "\n".join(lines)) == (width >= 100)


def test_very_long_name_gets_its_own_line() -> None:
    name = "a-service-with-a-name-that-nobody-wants-to-type-at-three-in-the-morning"
    header, first, second, *_ = format_status_table(
        [row(name), row("web")], width=80, now=NOW, paint=no_color
    )
    assert first == name
    assert second.split() == ["ready", "5m", "31603", "1.0.0/…18150409"]
    assert second.index("ready") == header.index("state")


def test_failures_are_red_and_healthy_services_have_no_colour() -> None:
    lines = format_status_table(
        ROWS, width=80, now=NOW, paint=lambda word, colour: f"<{colour}>{word}</>"
    )
    assert f"<{RED}>crash-looping</>" in lines[1]
    assert not any("<" in line for line in lines if line.startswith("fastshop"))


@pytest.mark.parametrize(
    ("seconds", "expected"),
    [
        (-3, "0s"),
        (0, "0s"),
        (59, "59s"),
        (119, "1m59s"),
        (120, "2m"),
        (7200, "2h"),
        (172_800, "2d"),
        (3e8, "3472d"),
    ],
)
def test_durations_are_formatted_compactly(seconds: float, expected: str) -> None:
    assert format_short_duration(seconds) == expected


def test_detail_view_starts_with_the_state_and_collapses_repeated_events() -> None:
    crash_cycle = [
        ("waiting", "the wait after failure 7 is over"),
        ("crash-looping", "exited with code 1"),
    ]
    why = [
        {"at": f"2025-12-17T19:{minute}:00Z", "state": state, "because": reason}
        for minute in range(10, 20)
        for state, reason in crash_cycle
    ]
    lines = format_service_detail(
        parse_row(
            {
                **to_plain(ROWS[1]),
                "why": why,
                "binds": [],
                "channel": "stable",
                "hooks": {"init": "exited with code 0"},
            }
        ),
        width=80,
        now=NOW,
        paint=no_color,
    )
    assert lines[:2] == ["gosite: crash-looping, 5m", f"    {CRASH_REASON}"]
    assert "channel    stable" in lines
    assert "hooks      init: exited with code 0" in lines
    assert not any("binds" in line for line in lines)
    assert sum("crash-looping: exited" in line for line in lines) == 1
    assert "10 times since 2025-12-17T19:10:00Z" in " ".join(" ".join(lines).split())
    assert all(display_width(line) <= 80 for line in lines)


def test_detail_view_shows_why_a_service_is_ready() -> None:
    assert format_service_detail(
        row("web", because="the ready probe passed"), width=80, now=NOW, paint=no_color
    )[:2] == [
        "web: ready, 5m",
        "    the ready probe passed",
    ]


def test_restarting_service_shows_its_last_failure() -> None:
    """Between two starts the state alone does not explain the failure."""
    why = [
        {
            "at": "2025-12-17T19:10:00Z",
            "state": "crash-looping",
            "because": "exited with code 1, 5 times",
        }
    ]
    restarting = row(
        "web",
        state="spawning",
        health="unknown",
        failures=5,
        because="package, binds and configuration are in place",
        why=why,
    )
    assert "the previous start failed: exited with code 1, 5 times" in " ".join(
        " ".join(format_status_table([restarting], width=80, now=NOW, paint=no_color)).split()
    )


def test_habitat_format_matches_the_habitat_table() -> None:
    """Existing scripts parse these columns, and expect `<none>` for a missing PID."""
    rows = [
        row("redis", group="redis.default", ident="core/redis"),
        row(
            "idle",
            desired="down",
            state="down",
            pid=None,
            group="idle.default",
            ident="core/idle",
            release=None,
        ),
    ]
    assert format_habitat_table(rows, NOW) == [
        "package                        type        desired  state  elapsed (s)  pid     group",
        (
            "me/redis/1.0.0/20261218150409  standalone  up       up     300          31603   "
            "redis.default"
        ),
        (
            "core/idle                      standalone  down     down   300          <none>  "
            "idle.default"
        ),
    ]
    assert format_habitat_table([], NOW) == ["No services loaded."]


def test_the_summary_replaces_the_full_reason_whatever_its_wording() -> None:
    failing = row(
        "web",
        state="backoff",
        because="exit 1 (output: oops)",
        summary="exit 1",
        last_lines=["oops"],
    )
    assert describe_problems([failing]) == ["web: exit 1; | oops"]


def test_suggested_command_uses_the_host_name_instead_of_its_label() -> None:
    failing = row("web", state="backoff", host="web-1 (0a1b2c3d)", host_name="web-1")
    assert format_status_table([failing], width=100, now=NOW, paint=no_color)[-1].startswith(
        "next: stead --on web-1 why web"
    )
