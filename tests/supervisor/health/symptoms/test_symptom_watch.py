"""Tests of notifications about certificate, backup and project problems, in virtual time.

A project is an application deployed by `stead up`. Its `record.json` describes the deployment, and
`backup.json` holds the times of the last backup and restore test. Exit code 7 means "unavailable".
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from hart.root import Root
from steadlib.limits import RING_FACT_MAX
from supervisor.base import clock
from supervisor.certificates import certificate_watch
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.certificates.pem import new_key
from supervisor.features.notifications.core.events import Event
from supervisor.features.notifications.message import describe_event
from supervisor.features.notifications.notifier import Notifier
from supervisor.features.projects.copies import HEARTBEAT_FILE
from supervisor.features.projects.project_checks import (
    ACCESS_TOPIC,
    CHANGE_GRACE_S,
    ISOLATION_TOPIC,
    check_protection,
)
from supervisor.fleet.core.project_record import Record
from supervisor.health.symptoms.core import symptom_encoding
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.holder import sock_diag
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level
from tests.support.certificates.fake_authority import (
    DAY,
    DNS_ERROR,
    NAME,
    FakeAuthority,
    run_certificate_cli,
)
from tests.support.certificates.self_signed import certificate_for
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, install_package
from tests.support.supervisor.simulated_programs import fails
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

pytestmark = pytest.mark.slow


class MonitoredHost:
    """A host with the service `web`, and the notifications that it sends."""

    host: SimulatedSupervisor

    def __init__(self, root: Root) -> None:
        self.root, self.authority, self._events = root, FakeAuthority(root), list[Event]()

    async def send(self, events: list[Event]) -> tuple[list[Event], None]:
        self._events += events
        return list(events), None

    def collect_messages(self, seconds: float = 100) -> list[str]:
        """Advance the clock and return the messages sent since the previous call."""
        self.host.wait(seconds)
        events, self._events = self._events, []
        return [f"{event.kind}: {describe_event(event)}" for event in events]

    def write_project_file(self, name: str, **fields: Any) -> None:
        """Write a file of the project `web`."""
        (self.root.path / "projects/web").mkdir(parents=True, exist_ok=True)
        (self.root.path / "projects/web" / name).write_text(json.dumps(fields))

    def load(self, name: str, **options: Any) -> None:
        install_package(self.root, f"t/{name}/1.0/20260101000000", files={"service.toml": ""})
        self.host.load(f"t/{name}", **options)


@pytest.fixture
def monitor(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MonitoredHost]:
    monkeypatch.setattr(certificate_watch, "TRANSIENT_DELAY_S", 200.0)
    monitor = MonitoredHost(Root(tmp_path))
    exports = {"EXPORTS": "port=port\n"}
    install_package(
        monitor.root,
        "t/web/1.0/20260101000000",
        files={"default.toml": f"port = 8080\n{DEFAULT_TOML}"},
        metafiles=exports,
    )
    parts = [
        SymptomWatch,
        lambda host: CertificateKeeper(host, monitor.authority.begin),
        lambda host: Notifier(host, host.rollouts, "test", monitor.send),
    ]
    with simulated(monitor.root, in_ring=True, parts=parts) as monitor.host:
        monitor.host.load("t/web")
        yield monitor


def test_a_failed_renewal_is_reported_and_resolved(monitor: MonitoredHost) -> None:
    run_certificate_cli(
        monitor.host, "authority", "web", "https://ca.example.com/dir", "--agree-tos"
    )
    run_certificate_cli(monitor.host, "add", "web", NAME)
    assert monitor.collect_messages() == []
    monitor.authority.errors = [DNS_ERROR]
    run_certificate_cli(monitor.host, "renew", "web", NAME, code=7)
    (message,) = monitor.collect_messages()
    assert message.startswith(f"certificate problem: Certificate problem for {NAME}")
    assert f"NXDOMAIN. Next: point {NAME} to the hosts" in message
    assert "certificate problem" in monitor.host.stead("incident", "list").stdout
    run_certificate_cli(monitor.host, "renew", "web", NAME)
    assert [message.partition(":")[0] for message in monitor.collect_messages()] == ["resolved"]


def test_unreachable_ca_is_reported_only_if_the_outage_persists(monitor: MonitoredHost) -> None:
    run_certificate_cli(
        monitor.host, "authority", "web", "https://ca.example.com/dir", "--agree-tos"
    )
    # "away" means that the CA is unreachable. The fixture tolerates that for 200 s.
    monitor.authority.errors = [{**DNS_ERROR, "type": "away"}] * 9
    run_certificate_cli(monitor.host, "add", "web", NAME, code=7)
    assert monitor.collect_messages(150) == []
    (message,) = monitor.collect_messages(150)
    assert "has not been issued, and the last request failed: the CA is not responding" in message


def test_a_supplied_certificate_is_reported_before_it_expires(
    monitor: MonitoredHost, tmp_path: Path
) -> None:
    key = new_key()
    (tmp_path / "key").write_bytes(key)
    for name, days in (("soon.example.com", 10), ("later.example.com", 60)):
        (tmp_path / "chain").write_bytes(certificate_for(name, key=key, days=days))
        run_certificate_cli(
            monitor.host,
            "add",
            "web",
            name,
            "--chain",
            str(tmp_path / "chain"),
            "--key",
            str(tmp_path / "key"),
        )
    (message,) = monitor.collect_messages()
    assert (
        "is not renewed automatically. Next: stead certificate add web.default 'soon.example.com' "
        "--chain" in message
    )


@pytest.mark.parametrize(
    ("saved_days", "tested_days"),
    [(3, 3), (0, None), (0, 20)],
    ids=["overdue", "never tested", "tested long ago"],
)
def test_a_backup_problem_is_reported(
    monitor: MonitoredHost, saved_days: int, tested_days: int | None
) -> None:
    now = clock.wall()
    monitor.load("web-backup", cron="0 0 1 1 *" if not saved_days else "17 3 * * *", wait_s=0)
    monitor.write_project_file("record.json")
    monitor.write_project_file(
        "backup.json", place="/b", since=now - 30 * DAY, saved=now, tested=now
    )
    assert monitor.collect_messages() == []
    tested = 0 if tested_days is None else now - tested_days * DAY
    monitor.write_project_file(
        "backup.json", place="/b", since=now - 30 * DAY, saved=now - saved_days * DAY, tested=tested
    )
    (message,) = monitor.collect_messages()
    assert message.startswith("backup problem: The backups of web.default")


def test_a_backup_that_is_dated_in_the_future_is_reported(monitor: MonitoredHost) -> None:
    monitor.load("web-backup", cron="0 0 1 1 *", wait_s=0)
    monitor.write_project_file("record.json")
    monitor.write_project_file(
        "backup.json", place="/b", saved=clock.wall() + 200 * DAY, tested=clock.wall() + 200 * DAY
    )
    (message,) = monitor.collect_messages()
    assert "is dated in the future" in message


def test_a_backup_job_that_was_unloaded_is_reported(monitor: MonitoredHost) -> None:
    monitor.write_project_file("record.json", backup_at="17 3 * * *")
    monitor.write_project_file("backup.json", place="/b", since=clock.wall())
    (message,) = monitor.collect_messages(CHANGE_GRACE_S + 60)
    assert "web-backup is not loaded" in message


def test_backups_that_could_not_be_set_up_are_reported(monitor: MonitoredHost) -> None:
    owner = {"login": "web1", "member": monitor.host.send_command("sup status")["member_id"]}
    monitor.write_project_file(
        "record.json", backup_at="17 3 * * *", data_host="id", hosts={"id": owner}
    )
    (message,) = monitor.collect_messages(CHANGE_GRACE_S + 60)
    assert "web-backup is not loaded" in message


def test_a_failed_backup_job_is_reported_once(monitor: MonitoredHost) -> None:
    monitor.host.stub_hook("web-backup", "run", fails(1))
    monitor.load("web-backup", every="1m", wait_s=0)
    monitor.host.until(
        "the backup job has failed", lambda: monitor.host.service_status("web-backup")["last_run"]
    )
    monitor.write_project_file("record.json")
    monitor.write_project_file(
        "backup.json", place="/b", since=clock.wall(), problem="no space left"
    )
    assert [message.partition(":")[0] for message in monitor.collect_messages(200)] == [
        "job failed"
    ]


def test_a_stopped_service_is_reported_unless_the_project_is_down(monitor: MonitoredHost) -> None:
    monitor.load("web-redis")
    monitor.write_project_file("record.json")
    monitor.host.stead("svc", "restart", "web-redis")
    assert monitor.collect_messages() == []
    monitor.host.stead("svc", "stop", "web-redis")
    (message,) = monitor.collect_messages(CHANGE_GRACE_S + 60)
    assert (message.partition(":")[0], "web-redis is down" in message) == ("degraded", True)
    monitor.host.stead("svc", "unload", "web")
    assert [message.partition(":")[0] for message in monitor.collect_messages()] == ["resolved"]


def test_a_backup_job_that_was_stopped_before_its_first_run_is_reported(
    monitor: MonitoredHost,
) -> None:
    monitor.load("web-backup", cron="0 0 1 1 *", wait_s=0)
    monitor.write_project_file("record.json")
    monitor.host.stead("svc", "stop", "web-backup")
    (message,) = monitor.collect_messages(CHANGE_GRACE_S + 60)
    assert "web-backup is down: it was stopped. Next: stead up" in message


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        ({"database": "id 127.0.0.1:5432"}, "web has no DATABASE_URL"),
        (
            {"hosts": {"id": {"login": "web2", "member": "00"}}},
            "web2 belongs to the project, but its supervisor is stopped",
        ),
        ({"hosts": {"id": {"login": "web2", "departed": True}}}, "stead host remove --forget web2"),
        ({"certificates": "letsencrypt"}, "no certificate was requested for shop.example.org"),
    ],
)
def test_other_problems_of_a_project_are_reported(
    monitor: MonitoredHost, record: dict[str, Any], expected: str
) -> None:
    monitor.load("web-postgresql")
    assert (
        monitor.host.stead("config", "apply", "web", "web.domains=shop.example.org").returncode == 0
    )
    monitor.write_project_file("record.json", **record)
    (message,) = monitor.collect_messages(CHANGE_GRACE_S + 60)
    assert expected in message


def test_encoded_symptoms_stay_within_the_gossip_record_limit() -> None:
    failure = ServiceFailure(reason="é" * 1000, since=1)
    symptoms = [
        Symptom(
            kind=IncidentKind.CERTIFICATE,
            group="a.b",
            topic=f"{n}.test",
            failure=failure,
            next_step="x" * 1000,
        )
        for n in range(200)
    ]
    body = symptom_encoding.encode_symptoms(symptoms, "h1")
    assert len(body) <= RING_FACT_MAX
    assert [symptom.key for symptom in symptom_encoding.decode_symptoms(body, "h1")][:8] == [
        symptom.key for symptom in symptoms[:8]
    ]


@pytest.mark.parametrize(
    ("rule", "address", "expected"),
    [
        ("maintenance=soon", "192.0.2.1", (ISOLATION_TOPIC, Level.AT_RISK)),
        ("password-sha256=abc", "127.0.0.1", (ISOLATION_TOPIC, Level.AT_RISK)),
        ("password-sha256=abc", "192.0.2.1", (ACCESS_TOPIC, Level.FAILED)),
    ],
)
def test_missing_isolation_is_a_failure_only_if_it_voids_a_restriction(
    monitor: MonitoredHost,
    monkeypatch: pytest.MonkeyPatch,
    rule: str,
    address: str,
    expected: object,
) -> None:
    """A service that listens on a public address lets clients bypass the proxy's password."""
    monitor.load("web-server")
    monitor.host.stead("config", "apply", "web", "web.domains=shop.example.org")
    table = "[sites.web]\n{} = '{}'\n".format(*rule.split("="))
    monitor.host.send_command("config apply", group="web-server.default", body=table.encode())
    listener = SimpleNamespace(port=8080, address=address)
    with monkeypatch.context() as patch:
        patch.setattr(sock_diag, "iter_sockets", lambda *_: [listener])
        (symptom,) = check_protection(monitor.host.internals, "web", Record())
    assert (symptom.topic, symptom.level) == expected


@pytest.mark.parametrize("fault", ["", "not loaded", "frozen", "failing", "silent"])
def test_an_archive_that_does_not_advance_is_reported_within_five_minutes(
    monitor: MonitoredHost, fault: str
) -> None:
    """The archiver copies the database's log, and `until` is the time that the archive reaches.

    A "frozen" archiver updates nothing. A "silent" one has a heartbeat but makes no progress.
    """
    member_id = json.loads(monitor.host.stead("ring", "status", "--json").stdout)["member"]
    monitor.load("web-backup", cron="0 0 1 1 *", wait_s=0)
    if fault != "not loaded":
        monitor.load("web-archiver")
    hosts = {"1": {"login": "me@web1", "member": member_id}}
    servers, started_at = {"postgresql": "t/postgresql"}, clock.wall()
    monitor.write_project_file("backup.json", place="/b", saved=started_at, tested=started_at)
    monitor.write_project_file(
        "record.json", hosts=hosts, data_host="1", backup_at="@yearly", servers=servers
    )
    monitor.write_project_file(HEARTBEAT_FILE)
    messages = []
    for _ in range(10):
        now_s = started_at if fault == "frozen" else clock.wall()
        os.utime(monitor.root.path / "projects/web" / HEARTBEAT_FILE, (now_s, now_s))
        until = started_at if fault == "silent" else now_s
        problem = "the disk is full" if fault == "failing" else ""
        monitor.write_project_file("log.json", until=until, updated=now_s, problem=problem)
        messages += monitor.collect_messages(30)
    assert [text.partition(":")[0] for text in messages] == (["backup problem"] if fault else [])
