"""A service with `shared-data` has the same files on all hosts, or a host stays out of service."""

import json
import os
import shlex
import tomllib
import traceback
from contextlib import contextmanager
from itertools import count
from random import Random

import pytest
from msgspec.structs import replace

from hart.toml import dumps
from stead.apply.ring import Ring
from steadlib.errors import ConflictError, FormatError, UnavailableError
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.cluster.lease.candidates import build_local_candidate
from supervisor.fleet.messages import PublishFleet
from supervisor.health.symptoms import disk_memory_clock_watch
from supervisor.model.backups.tasks import ShareAction
from tests.support.sim.fleet import fleet_files, patches, tls_ring
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir, list_data
from tests.support.sim.fleet.fleet_files import add_host, apply, create_token, plan, refuse
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.sites import Sites

pytestmark = pytest.mark.simulation
slow = pytest.mark.slow
environ = fleet_files.environ
two_hosts = fleet_files.fleet
SHARED = {"shared-data": "/mnt/shared"}


@pytest.fixture
def fleet(two_hosts):
    add_host(two_hosts)
    with assuming_isolation():
        yield two_hosts


@pytest.fixture
def authority(monkeypatch):
    """Issue certificates. This must precede `fleet`."""
    monkeypatch.setattr(CertificateKeeper.__init__, "__defaults__", (Sites().begin_order,))


@pytest.fixture
def disk_watch(monkeypatch):
    """Let the hosts watch their disks. Local ones never fill. This must precede `fleet`."""
    watch = disk_memory_clock_watch
    parts = tuple(part for part in patches.MACHINE_PARTS if part is not watch.HostWatch)
    monkeypatch.setattr(patches, "MACHINE_PARTS", parts)
    for name in ("check_disk_space", "check_memory"):
        monkeypatch.setattr(watch, name, lambda *_, **__: "")


def render(service=SHARED, hosts=(1, 2, 3), **settings):
    return dumps(
        {
            "fleet": {"name": "fleet", **settings},
            "hosts": {f"h{number}": ["app"] * (number in hosts) for number in (1, 2, 3)},
            "service": {
                "db": {"ident": "t/db", "roles": ["app"], "isolate": True, "publish": [], **service}
            },
        }
    )


def list_serving(fleet):
    return [host.name for host in fleet.hosts if host.is_powered and host.process("db")]


def check_status(host):
    """Return the names of the hosts that the status finds fault with."""
    problems = host.send_command("fleet status")["problems"]
    assert bool(host.stead("fleet", "status", "--check").returncode) == bool(problems)
    return {name for problem in problems for name in problem["hosts"]}


def succeed(host, *arguments):
    result = host.stead(*arguments)
    assert result.returncode == 0, result.stdout + result.stderr


class Uploads:
    """Visitors who upload a file to each running member, every two seconds."""

    def __init__(self, fleet):
        self._fleet, self._numbers, self.names = fleet, count(1), set()
        self._upload()

    def _upload(self):
        for host in self._fleet.hosts:
            if host.is_powered and host.process("db"):
                self.names.add(name := str(next(self._numbers)))
                (get_data_dir(host, "db") / name).touch()
        self._fleet.world.after(2.0, self._upload)

    def assert_served_by(self, *names):
        assert list_serving(self._fleet) == list(names)
        for host in self._fleet.hosts:
            if host.name in names:
                assert self.names - list_data(host, "db") == set()


@slow
def test_files_move_to_a_share_with_new_hosts_and_return_with_a_revert(fleet):
    first = fleet.hosts[0]
    apply(fleet, render({}, hosts=[1]), "--yes")
    uploads = Uploads(fleet)
    fleet.wait(20)
    assert "move the files of db" in plan(fleet, render())

    apply(fleet, render(), "--yes")
    uploads.assert_served_by("h1", "h2", "h3")
    assert (
        tomllib.loads(first.stead("export", "--fleet").stdout)["service"]["db"].items()
        >= SHARED.items()
    )
    refuse(fleet, render({}), ConflictError.exit_code, "--yes")
    for host in fleet.hosts[1:]:
        succeed(host, "svc", "stop", "db")
    fleet.wait(30)
    succeed(first, "fleet", "backup")  # The mark on the first host's disk is now outdated.
    for host in fleet.hosts[1:]:
        succeed(host, "svc", "start", "db")

    apply(fleet, render({}, hosts=[1]), "--yes")
    uploads.assert_served_by("h1")
    assert fleet.data_worker.shares.find_attached(first, "db") is None
    assert check_status(first) == set()


@slow
def test_files_that_were_deleted_after_a_revert_do_not_return_with_the_share(fleet):
    first = fleet.hosts[0]
    apply(fleet, render(), "--yes")
    for name in "12":
        (get_data_dir(first, "db") / name).touch()
    apply(fleet, render({}, hosts=[2]), "--yes")
    (get_data_dir(fleet.hosts[1], "db") / "1").unlink()
    apply(fleet, render(), "--yes")
    assert [list_data(host, "db") for host in fleet.hosts] == [{"2"}] * 3


@slow
def test_files_return_from_the_share_if_they_become_disposable(fleet):
    apply(fleet, render(), "--yes")
    uploads = Uploads(fleet)
    fleet.wait(20)
    apply(fleet, render({"disposable-data": True}, hosts=[1]), "--yes")
    uploads.assert_served_by("h1")
    assert fleet.data_worker.shares.find_attached(fleet.hosts[0], "db") is None


@slow
def test_the_separate_files_of_all_hosts_are_merged(fleet):
    apply(fleet, render({"separate-data": True}), "--yes")
    uploads = Uploads(fleet)
    fleet.wait(20)
    apply(fleet, render(), "--yes")
    uploads.assert_served_by("h1", "h2", "h3")


@slow
@pytest.mark.parametrize("share", [None, "other"], ids=["unmounted", "another share"])
@pytest.mark.parametrize("name", ["h1", "h3"])
def test_a_host_without_the_share_is_named_by_the_first_apply(fleet, share, name):
    mounts, others = fleet.data_worker.shares.mounts, sorted({"h1", "h2", "h3"} - {name})
    mounts[name] = share
    uploads = Uploads(fleet)
    assert name in apply(fleet, render(), "--yes", code=UnavailableError.exit_code).stderr
    fleet.wait(60)
    uploads.assert_served_by(*others)
    assert check_status(fleet.hosts[1]) == {name}

    del mounts[name]
    fleet.wait(90)
    uploads.assert_served_by("h1", "h2", "h3")
    assert check_status(fleet.hosts[1]) == set()


@slow
@pytest.mark.parametrize("share", [None, "other", "copy"])
def test_a_host_that_boots_without_the_share_stays_out_of_service(fleet, share):
    shares, last = fleet.data_worker.shares, fleet.hosts[2]
    apply(fleet, render(), "--yes")
    uploads = Uploads(fleet)
    fleet.wait(20)
    last.power_off()
    shares.clone("copy")
    shares.mounts["h3"] = share
    last.power_on()
    fleet.wait(90)
    uploads.assert_served_by("h1", "h2")
    assert check_status(fleet.hosts[0]) == {"h3"}


@slow
def test_a_hung_share_takes_its_host_out_of_service_until_it_responds(fleet):
    shares = fleet.data_worker.shares
    apply(fleet, render(), "--yes")
    uploads = Uploads(fleet)
    shares.hung.add("h2")
    fleet.wait(90)
    uploads.assert_served_by("h1", "h3")
    assert check_status(fleet.hosts[0]) == {"h2"}

    fleet.publish("t/db/2", fleet_files.SCHEMA)
    apply(fleet, render(SHARED | {"ident": "t/db/2"}), "--yes", code=UnavailableError.exit_code)
    shares.hung.clear()
    fleet.wait(120)
    uploads.assert_served_by("h1", "h2", "h3")


@slow
def test_only_a_lasting_error_stops_a_member(fleet):
    apply(fleet, render(), "--yes")
    process = fleet.hosts[1].process("db")
    fleet.data_worker.shares.errors.update(h2=1, h3=100)
    fleet.wait(30)
    assert fleet.hosts[1].process("db") is process
    assert list_serving(fleet) == ["h1", "h2"]


@contextmanager
def forbidding_access(host, monkeypatch):
    """Fail if a supervisor accesses the data directory, except in a thread for that purpose."""
    directory, callers = str(host.root.service("db") / "data"), set()

    def is_in_own_thread():
        return any(item.name == "work_in_own_thread" for item in traceback.extract_stack())

    def watch(function):
        def call(*arguments, **options):
            is_data = arguments and str(arguments[0]).startswith(directory)
            if is_data and not is_in_own_thread():
                frames = (
                    item
                    for item in traceback.extract_stack()[-2::-1]
                    if "/lib/" not in item.filename and "<" not in item.filename
                )
                if "/tests/" not in (caller := next(frames)).filename:
                    callers.add(f"{caller.filename}:{caller.lineno}")
            return function(*arguments, **options)

        return call

    with monkeypatch.context() as patch:
        for name in (
            "stat",
            "lstat",
            "statvfs",
            "scandir",
            "listdir",
            "open",
            "getxattr",
            "setxattr",
        ):
            patch.setattr(os, name, watch(getattr(os, name)))
        yield
    assert callers == set()


@slow
def test_a_supervisor_does_not_access_a_data_directory_that_may_hang(fleet, environ, monkeypatch):
    create_token(fleet, environ)
    host = fleet.hosts[0]
    apply(fleet, render(), "--yes")
    (get_data_dir(host, "db") / "1").touch()
    with forbidding_access(host, monkeypatch):
        fleet.wait(30)
        succeed(host, "svc", "restart", "db")
        succeed(host, "fleet", "backup")
        host.kill_supervisor()
        fleet.wait(330)  # This includes the search for drift.
        succeed(host, "fleet", "restore", "--yes")


@pytest.mark.long
@slow
def test_an_election_does_not_access_a_share(fleet, monkeypatch):
    host = fleet.hosts[0]
    apply(fleet, render(), "--yes")
    succeed(host, "svc", "stop", "db")
    service = host.internals.services["db"]
    with forbidding_access(host, monkeypatch):
        assert not build_local_candidate(service).has_full_disk
        assert not host.internals.leases.is_host_empty(service.spec.service_group)


@pytest.mark.long
@slow
def test_a_certificate_reaches_a_share_from_a_thread(authority, fleet, monkeypatch):
    host = fleet.hosts[0]
    apply(fleet, render(hosts=[1]), "--yes")
    with forbidding_access(host, monkeypatch):
        succeed(
            host, "certificate", "authority", "db.default", tls_ring.CA, "--agree-tos", "--for=h1"
        )
        succeed(host, "certificate", "add", "db.default", "www.shop.test")
        fleet.wait(10)
    # The simulator mounts nothing on the data directory.
    assert (host.root.service("db") / "data/certificates/www.shop.test/privkey.pem").exists()


@pytest.mark.long
@slow
def test_a_key_on_a_share_cannot_be_restricted_to_some_hosts(fleet):
    command = ("certificate", "hosts", "db.default", "www.shop.test")
    apply(fleet, render(hosts=[1, 2]), "--yes")
    documents = fleet_files.list_documents(fleet.hosts[0])
    for host in fleet.hosts:  # The third does not run the service.
        assert host.stead(*command, "--for=h1").returncode == ConflictError.exit_code
    assert fleet_files.list_documents(fleet.hosts[0]) == documents
    succeed(fleet.hosts[0], *command, "--all")


@pytest.mark.long
@slow
def test_a_restricted_key_does_not_move_to_a_share(fleet):
    host, command = fleet.hosts[0], ("certificate", "hosts", "db.default", "*.shop.test")
    apply(fleet, render({}, hosts=[1]), "--yes")
    succeed(host, *command, "--for=h1")
    result = refuse(fleet, render(), ConflictError.exit_code, "--yes")
    assert shlex.join((*command, "--all")) in " ".join((result.stdout + result.stderr).split())
    succeed(host, *command, "--all")
    apply(fleet, render(), "--yes")


@pytest.mark.long
@slow
@pytest.mark.parametrize("is_published", [False, True])
def test_of_a_restriction_and_a_simultaneous_share_the_later_one_fails(
    fleet, monkeypatch, is_published
):
    """The restriction follows the plan, or reaches a host that has not heard of the revision."""
    command = ("certificate", "hosts", "db.default", "www.shop.test")
    apply(fleet, render({}, hosts=[1]), "--yes")
    send, codes = Ring.send, []

    def send_and_restrict(ring, request, **options):
        if not isinstance(request, PublishFleet) or request.dry_run:
            return send(ring, request, **options)
        if is_published:
            revision = send(ring, request, **options)
            codes.append(fleet.hosts[2].stead(*command, "--for=h1").returncode)
            return revision
        codes.append(fleet.hosts[2].stead(*command, "--for=h1").returncode)
        fleet.wait(2)
        return send(ring, request, **options)

    monkeypatch.setattr(Ring, "send", send_and_restrict)
    codes.append(fleet.hosts[0].stead("apply", "-", "--yes", stdin=render()).returncode)
    fleet.wait(10)
    assert codes == ([ConflictError.exit_code, 0] if is_published else [0, ConflictError.exit_code])
    for host in fleet.hosts:
        (row,) = json.loads(host.stead(*command, "--json").stdout)["rows"]
        assert row["is_restricted"] != is_published
        assert host.internals.data_guard.uses_share("db.default") == is_published


@pytest.mark.long
@slow
def test_a_full_share_is_an_incident(disk_watch, fleet):
    shares = fleet.data_worker.shares
    apply(fleet, render(hosts=[1]), "--yes")
    shares.space = replace(space := shares.space, free=0)
    fleet.wait(90)
    assert "/mnt/shared" in fleet.hosts[1].stead("incident", "list").stdout
    assert check_status(fleet.hosts[1]) == {"h1"}
    shares.space = space
    fleet.wait(120)
    assert check_status(fleet.hosts[1]) == set()


@pytest.mark.long
@slow
@pytest.mark.parametrize("action", [ShareAction.MOVE_IN, ShareAction.ATTACH])
@pytest.mark.parametrize("name", ["h1", "h2"])
def test_a_power_cut_during_a_move_neither_hides_nor_returns_files(
    fleet, monkeypatch, action, name
):
    shares, hosts = fleet.data_worker.shares, fleet.hosts[:2]
    victim, other = sorted(hosts, key=lambda host: host.name != name)
    apply(fleet, render({"separate-data": True}, hosts=[1, 2]), "--yes")
    (get_data_dir(victim, "db") / "1").touch()
    (get_data_dir(other, "db") / "2").touch()
    fleet.wait(30)

    def use_until_power_cut(host, task, use=shares.use):
        result = use(host, task)
        if host is victim and task.action is action:
            host.power_off()
        return result

    with monkeypatch.context() as patch:
        patch.setattr(shares, "use", use_until_power_cut)
        fleet.hosts[2].stead("apply", "-", "--yes", "--wait=0", stdin=render(hosts=[1, 2]))
        fleet.wait(120)
    assert not victim.is_powered
    deleted = list_data(other, "db") & {"1"}
    (get_data_dir(other, "db") / "1").unlink(missing_ok=True)
    victim.power_on()
    fleet.wait(150)

    assert list_serving(fleet) == ["h1", "h2"]
    assert [list_data(host, "db") for host in hosts] == [{"1", "2"} - deleted] * 2


@slow
def test_a_new_supervisor_does_not_restart_the_service(fleet):
    apply(fleet, render(), "--yes")
    process = fleet.hosts[1].process("db")
    fleet.hosts[1].kill_supervisor()
    fleet.wait(60)
    assert fleet.hosts[1].process("db") is process


@slow
@pytest.mark.parametrize("fault", ["unmounted", "failing move"])
def test_a_service_keeps_its_own_files_until_they_can_move(fleet, fault):
    shares = fleet.data_worker.shares
    apply(fleet, render({}, hosts=[1]), "--yes")
    uploads = Uploads(fleet)
    fleet.wait(20)
    if fault == "unmounted":
        shares.mounts["h1"] = None
    else:
        shares.problem = "has no space"
    apply(fleet, render(), "--yes", code=UnavailableError.exit_code)
    fleet.wait(10)
    uploads.assert_served_by("h1")
    assert "h1" in check_status(fleet.hosts[0])

    apply(fleet, render({}, hosts=[1]), "--yes")
    uploads.assert_served_by("h1")


@slow
@pytest.mark.parametrize("settings", [{}, {"backup-to": LOCATION}], ids=["hosts", "location"])
def test_shared_files_are_backed_up_once_and_restored_once(fleet, environ, settings):
    environ |= BACKUP_KEY
    create_token(fleet, environ)
    first = fleet.hosts[0]
    apply(fleet, render(**settings), "--yes")
    (get_data_dir(first, "db") / "1").touch()
    fleet.wait(120)
    earlier = sum(map(len, fleet.data_worker.backups.values()))
    succeed(first, "fleet", "backup")
    assert [len(saved) for saved in fleet.data_worker.backups.values()] == [earlier + 1]
    (get_data_dir(first, "db") / "2").touch()

    succeed(first, "fleet", "restore", "--yes")

    assert list_serving(fleet) == ["h1", "h2", "h3"]
    assert [list_data(host, "db") for host in fleet.hosts] == [{"1"}] * 3
    fleet.wait(60)
    assert check_status(first) == set()


@slow
def test_a_lost_share_is_replaced_only_by_an_operator(fleet, environ):
    environ |= BACKUP_KEY
    create_token(fleet, environ)
    first, shares = fleet.hosts[0], fleet.data_worker.shares
    apply(fleet, render(**{"backup-to": LOCATION}), "--yes")
    (get_data_dir(first, "db") / "1").touch()
    fleet.wait(60)
    succeed(first, "fleet", "backup")
    shares.mounts["h1"] = "new"
    fleet.wait(30)
    assert first.stead("svc", "accept-data", "db").returncode == ConflictError.exit_code
    shares.mounts |= {"h2": "new", "h3": "new"}
    fleet.wait(30)

    succeed(first, "svc", "accept-data", "db")
    fleet.wait(60)
    assert list_serving(fleet) == []
    succeed(first, "fleet", "restore", "--yes")

    assert list_serving(fleet) == ["h1", "h2", "h3"]
    assert [list_data(host, "db") for host in fleet.hosts] == [{"1"}] * 3


@slow
def test_a_fleet_can_leave_a_share_that_no_longer_exists(fleet, environ):
    environ |= BACKUP_KEY
    create_token(fleet, environ)
    first, settings = fleet.hosts[0], {"backup-to": LOCATION}
    apply(fleet, render(**settings), "--yes")
    (get_data_dir(first, "db") / "1").touch()
    fleet.wait(60)
    succeed(first, "fleet", "backup")
    fleet.data_worker.shares.mounts |= dict.fromkeys(("h1", "h2", "h3"))
    fleet.wait(30)
    assert first.stead("svc", "accept-data", "db").returncode == UnavailableError.exit_code
    text = render({}, hosts=[1], **settings)
    assert "accept-data" in apply(fleet, text, "--yes", code=UnavailableError.exit_code).stderr
    for path in (first.root.service("db") / "data").iterdir():
        path.unlink()  # Simulated hooks write here, whereas real ones write to the share.

    succeed(first, "svc", "accept-data", "db")
    fleet.wait(60)

    assert list_serving(fleet) == ["h1"]
    assert fleet.data_worker.shares.find_attached(first, "db") is None
    assert list_data(first, "db") == {"1"}
    assert check_status(first) == set()


@slow
def test_a_database_that_appears_on_the_share_keeps_only_one_host(fleet):
    apply(fleet, render(), "--yes")
    (get_data_dir(fleet.hosts[0], "db") / "1.db").touch()
    fleet.wait(60)
    assert len(list_serving(fleet)) == 1
    assert check_status(fleet.hosts[0]) == {"h1", "h2", "h3"}


def test_what_cannot_be_shared_is_refused(two_hosts):
    fleet, conflict = two_hosts, ConflictError.exit_code
    fleet.publish("t/redis/1")
    fleet.publish("t/notes/1", {"service.toml": 'data = ["app/notes.sqlite3"]'})
    fleet.publish("t/uploads/1", {"service.toml": 'data = ["app/uploads"]'})
    for service, code in (
        ({"ident": "t/redis"}, conflict),
        ({"ident": "t/notes"}, conflict),
        ({"topology": "leader"}, conflict),
        ({"isolate": False}, conflict),
        ({"separate-data": True}, FormatError.exit_code),
    ):
        refuse(fleet, render(SHARED | service, hosts=[1]), code, "--yes")
    split = refuse(fleet, render({"ident": "t/uploads"}, hosts=[1, 2]), conflict, "--yes")
    assert "shared-data" in split.stderr
    apply(fleet, render(SHARED | {"ident": "t/uploads"}, hosts=[1, 2]), "--dry-run", code=12)


@slow
def test_edits_that_would_leave_files_behind_are_refused(fleet):
    conflict = ConflictError.exit_code
    apply(fleet, render({"isolate": False}, hosts=[1]), "--yes")
    (get_data_dir(fleet.hosts[0], "db") / "1").touch()
    refuse(fleet, render(), conflict, "--yes")
    apply(fleet, render({}, hosts=[1]), "--yes")
    fleet.wait(20)
    refuse(fleet, render(hosts=[2, 3]), conflict, "--yes")
    apply(fleet, render(), "--yes")
    refuse(fleet, render({"shared-data": "/mnt/other"}), conflict, "--yes")
    renamed = render(SHARED | {"name": "media", "data-from": "db"}, hosts=[1])
    refuse(
        fleet,
        renamed.replace("service.db", "service.media").replace('name = "media"', ""),
        conflict,
        "--yes",
    )


def rename(text):
    return text.replace("service.db", "service.media")


def find_rename_advice(fleet, text):
    result = refuse(fleet, rename(text), ConflictError.exit_code, "--yes", "--json")
    return json.loads(result.stderr.splitlines()[-1])["next"]


@slow
def test_a_rename_gets_the_same_steps_with_and_without_data_from_and_they_keep_the_files(fleet):
    source = {"data-from": "db"}
    apply(fleet, render(), "--yes")
    (get_data_dir(fleet.hosts[0], "db") / "1").touch()
    fleet.wait(60)
    advice = find_rename_advice(fleet, render())
    assert advice == find_rename_advice(fleet, render(SHARED | source))

    apply(fleet, render({}, hosts=[1]), "--yes")
    apply(fleet, rename(render(source, hosts=[1])), "--yes")
    apply(fleet, rename(render(SHARED | source)), "--yes")

    assert [list_data(host, "media") for host in fleet.hosts] == [{"1"}] * 3


@slow
@pytest.mark.parametrize(
    ("settings", "can_move"), [({"topology": "leader"}, False), ({"separate-data": True}, True)]
)
def test_a_rename_on_several_hosts_gets_only_advice_that_works(fleet, settings, can_move):
    source = {"data-from": "db"}
    apply(fleet, render(settings), "--yes")
    for host in fleet.hosts:
        (get_data_dir(host, "db") / "1").touch()
    fleet.wait(60)
    advice = find_rename_advice(fleet, render(settings))
    assert advice == find_rename_advice(fleet, render(settings | source))
    assert ('data-from = "db"' in advice) == can_move

    if can_move:
        apply(fleet, render(settings, hosts=[1]), "--yes")
        apply(fleet, rename(render(settings | source, hosts=[1])), "--yes")
        apply(fleet, rename(render(settings | source)), "--yes")
        assert list_data(fleet.hosts[0], "media") == {"1"}
    else:
        apply(fleet, rename(render(settings | {"data-from": ""})), "--yes")


@slow
@pytest.mark.parametrize("seed", range(6))
def test_no_upload_is_lost_if_hosts_fail_during_the_moves(fleet, seed):
    rng, first = Random(seed), fleet.hosts[0]
    apply(fleet, render({}, hosts=[1]), "--yes")
    uploads = Uploads(fleet)
    fleet.wait(20)
    for text, names in [(render(), ["h1", "h2", "h3"]), (render({}, hosts=[1]), ["h1"])] * 2:
        first.stead("apply", "-", "--yes", "--wait=0", stdin=text)
        for _ in range(2):
            fleet.wait(rng.uniform(0, 8))
            victim = rng.choice([first, *fleet.hosts])
            if rng.random() < 0.5:
                victim.kill_supervisor()
            else:
                victim.power_off()
                fleet.wait(rng.uniform(1, 20))
                victim.power_on()
        fleet.wait(150)
        uploads.assert_served_by(*names)
