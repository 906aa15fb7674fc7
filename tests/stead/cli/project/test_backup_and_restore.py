"""`stead backup` and `stead restore` save and return a project in a simulated ring."""

import json
import shutil
import sys
from contextlib import ExitStack, redirect_stdout
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from hart.toml import dumps
from stead.apply.main_flow import apply_to_target
from stead.apply.packages.build_machines import BuildMachines
from stead.apply.ring import Ring
from stead.apply.target import Target
from stead.cli.project import deploying, repeated_restore, restoring
from stead.cli.project.data_at_risk import list_losses
from stead.cli.project.result import Result
from stead.files.fleet_file import parse_fleet_file
from stead.hosts import local_backup_keys, local_state
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from steadlib.errors import UnavailableError
from supervisor.base import clock
from supervisor.fleet.messages import GetFleet
from supervisor.fleet.planning_messages import InspectRing
from supervisor.gossip.records.disk_store import KEY_FILES
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from tests.support.sim.fleet import fleet_files, locked_ring, projects
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir, list_data
from tests.support.sim.fleet.locked_ring import list_documents
from tests.support.sim.fleet.owners import is_healthy, owned_by
from tests.support.sim.fleet.projects import BAD, GOOD, GROUP, NEWER
from tests.support.sim.fleet.service import DEFAULTS, extend_config

shop, environ, people = projects.shop, fleet_files.environ, locked_ring.people
pytestmark = [pytest.mark.simulation, pytest.mark.long]
USAGE, NOT_FOUND, CONFLICT, UNAVAILABLE, DENIED, FAILED = 2, 5, 6, 7, 8, 11
SERVER = "shop-redis"


class BackedUpShop:
    """The project. Its fields stand for `stead.toml` and the checkout, which a restore deploys."""

    def __init__(self, shop):
        self.fleet, self.run, self.read_json = shop.fleet, shop.run, shop.read_json
        self.read_running, self.read_config = shop.read_running, shop.read_config
        self.host, self.list_history = shop.host, shop.list_history
        self.release, self.location, self.hosts = GOOD, DEFAULT_LOCATION, {"h1": ["web"]}
        self.application, self.unstopped_hosts = {}, None
        self.server = self.fleet.publish(
            "t/db/1", {"default.toml": DEFAULTS.replace("8080", "6000")}
        )

    def build_document(self, service="shop"):
        application = {"ident": self.release, "roles": ["web"], "update_strategy": "rolling"}
        services = {
            service: application | {"update": {"min_healthy_time": "2s"}} | self.application
        }
        if any("db" in roles for roles in self.hosts.values()):
            services[SERVER] = {"ident": str(self.server), "roles": ["db"]}
        settings = {"backup-to": self.location, "isolate": False, "private-network": False}
        settings |= {"certificates": "none", "backup-copy-role": "web"}
        return {"fleet": settings, "hosts": self.hosts, "service": services}

    def up(self, code=0, owner="shop"):
        text = dumps(self.build_document(owner.replace(".", "-")))
        with owned_by(owner):
            result = fleet_files.apply(self.fleet, text, "--yes", "--retry", code=code)
        self.fleet.wait(30)
        return result

    def deploy(self, checkout, options, *, adjust, **_):
        document = self.build_document()
        fleet = parse_fleet_file(document, str(checkout.path / "stead.toml"), owner="shop")
        fleet = replace(fleet, unstopped_hosts=self.unstopped_hosts)
        with ExitStack() as cleanup:
            machines = BuildMachines(fleet=fleet, cleanup=cleanup, assume_yes=options.yes)
            target = Target(ring=Ring.choose(None, "shop"), setup=HostSetup(), machines=machines)
            fleet, options = adjust(target, fleet, options, target.ring.fetch_state())
            if release := options.builds.pinned.get("shop"):  # The simulator builds nothing.
                fleet = fleet.with_releases({"shop": Ident.parse(release)})
                options = replace(options, builds=replace(options.builds, pinned={}))
            apply_to_target(target, fleet, replace(options, as_json=False))
        return Result(
            service="shop",
            release=self.release,
            commit=None,
            has_uncommitted_changes=False,
            hosts=[],
            addresses=[],
        )

    def write(self, name, service="shop", host=0):
        (get_data_dir(self.fleet.hosts[host], service) / name).touch()
        self.fleet.wait(30)

    def back_up(self):
        self.run("backup")
        self.fleet.wait(5)
        return self.read_json("backup", "--list")[-1]["id"]

    def refuse(self, *arguments, code):
        documents = list_documents(self.host)
        result = self.run(*arguments, code=code)
        assert list_documents(self.host) == documents
        return result


@pytest.fixture
def project(shop, monkeypatch, tmp_path):
    project = BackedUpShop(shop)

    def deploy_quietly(*arguments, **options):
        with redirect_stdout(sys.stderr):
            return project.deploy(*arguments, **options)

    monkeypatch.setattr(deploying, "deploy", deploy_quietly)
    monkeypatch.setattr(local_backup_keys, "get_state_dir", lambda: tmp_path / "state")
    monkeypatch.setattr(local_state, "get_state_dir", lambda: tmp_path / "state")
    return project


def list_keys(project):
    saved = project.fleet.data_worker.backups
    return {place: items[-1].task.location.key for (place, _), items in saved.items() if items}


def test_each_owner_has_its_own_directory_and_key(project, environ):
    environ |= BACKUP_KEY
    project.location = LOCATION
    project.up()
    project.hosts = {"h2": ["web"]}
    project.up(owner="shop.staging")
    project.hosts = {"h3": ["web"]}
    document = project.build_document("site")
    document["fleet"]["name"] = "fleet"
    fleet_files.apply(project.fleet, dumps(document), "--yes")
    project.fleet.wait(30)

    keys = list_keys(project)
    names = ("shop.project", "shop.staging.project", "fleet.fleet")
    assert keys.keys() == {f"{LOCATION}/{name}" for name in names}
    assert len({*keys.values(), *BACKUP_KEY.values()}) == 4
    project.run("backup")


def test_a_first_deployment_does_not_continue_the_backups_of_a_namesake(project, environ):
    project.up()
    (environ["STEAD_BACKUP_KEY"],) = list_keys(project).values()
    saved = project.fleet.data_worker.backups
    namesake = saved[f"{DEFAULT_LOCATION}/shop.project", "shop"]
    saved[f"{DEFAULT_LOCATION}/shop.staging.project", "shop-staging"] = namesake
    project.hosts = {"h1": ["web"]}

    assert "stead restore" in project.up(owner="shop.staging", code=DENIED).stderr


def test_a_machine_without_the_key_gets_it_from_the_hosts(project, tmp_path):
    project.up()
    (key,) = list_keys(project).values()
    shutil.rmtree(tmp_path / "state")

    project.location = LOCATION
    project.up(code=USAGE)  # Without a terminal, nobody would keep the key of that location.
    project.location, project.hosts = DEFAULT_LOCATION, {"h1": ["web", "db"]}
    project.up()

    assert local_backup_keys.read_local_keys("shop") == [key]
    assert project.read_json("backup", "--test")["place"] == DEFAULT_LOCATION
    assert project.read_json("backup", "--list")


def test_data_variables_and_secrets_return_together(project):
    project.hosts = {"h1": ["web", "db"]}
    project.up()
    project.run("set", "word=glad")
    project.run("set", "password", stdin="first")
    project.write("1")
    project.write("1", SERVER)
    project.back_up()
    backup_id = project.back_up()
    project.write("2")
    project.write("2", SERVER)
    project.run("set", "word=sad", "MOOD=new")
    project.run("set", "password", stdin="second")

    project.run("restore", backup_id, code=CONFLICT)
    project.refuse("restore", "ffffffff", "--yes", code=NOT_FOUND)
    assert project.read_running("password") == "second"
    result = project.read_json("restore", backup_id, "--yes")

    assert (result["backup"], result["resumed"]) == (backup_id, False)
    assert result["moments"].keys() == {"files", "redis"}
    assert [list_data(project.host, name) for name in ("shop", SERVER)] == [{"1"}, {"1"}]
    assert (project.read_running("word"), project.read_running("password")) == ("glad", "first")
    assert "env" not in project.read_config()
    assert project.list_history()[0][1] == "restore"
    project.refuse("rollback", code=CONFLICT)
    project.up()
    assert is_healthy(project.host, "shop")


def test_everything_returns_if_the_application_fails(project):
    project.up()
    project.write("1")
    backup_id = project.back_up()
    project.write("2")
    project.run("set", "word=glad")
    project.release = BAD

    project.run("restore", backup_id, "--yes", code=FAILED)

    assert list_data(project.host, "shop") == {"1", "2"}
    assert (project.read_running("release"), project.read_running("word")) == (GOOD, "glad")
    project.release = NEWER
    project.up()
    assert project.read_running("word") == "glad"


@pytest.mark.parametrize("application", [{}, {"disposable-data": True}])
def test_a_moment_has_its_variables(project, application):
    project.application = application
    project.up()
    project.run("set", "word=glad")
    project.fleet.wait(30)
    moment = clock.format_timestamp(project.host.send_command("fleet inspect")["now"])
    project.fleet.wait(5)
    project.run("set", "word=sad")

    project.run("restore", f"--at={moment}", code=CONFLICT)
    project.run("restore", f"--at={moment}", "--yes")

    assert project.read_running("word") == "glad"


def test_the_release_before_a_deployment_returns_with_its_data(project):
    project.up()
    project.write("1")
    project.back_up()
    project.release = NEWER
    project.up()
    project.write("2")
    project.refuse("restore", "--before-release=failed", "--yes", code=NOT_FOUND)

    project.run("restore", "--before-release=2", "--yes")

    assert (project.read_running("release"), list_data(project.host, "shop")) == (GOOD, {"1"})


def test_a_restore_is_undone(project):
    project.up()
    project.write("1")
    backup_id = project.back_up()
    project.write("2")
    output = project.run("restore", backup_id, "--yes").stderr
    (command,) = (
        line.partition(": stead ")[2] for line in output.splitlines() if "to undo" in line
    )

    project.run("restore", command.split()[-1], "--yes")

    assert list_data(project.host, "shop") == {"1", "2"}


def test_a_backup_from_before_a_change_of_the_location_is_restored(project, environ):
    environ |= BACKUP_KEY
    project.up()
    project.write("1")
    backup_id = project.back_up()
    project.location = LOCATION
    project.up()
    project.write("2")

    assert project.back_up() != backup_id
    project.run("restore", backup_id, "--yes")

    assert list_data(project.host, "shop") == {"1"}


def test_a_stopped_project_is_backed_up_and_restored(project):
    project.up()
    project.write("1")
    revision = project.host.send_command("project history", owner="shop")["revision"]
    project.host.send_command("project stop", owner="shop", expected_revision=revision)
    project.fleet.wait(30)

    backup_id = project.back_up()
    assert not project.host.serves("shop")
    project.write("2")
    project.run("restore", backup_id, "--yes")

    assert list_data(project.host, "shop") == {"1"}
    assert project.host.serves("shop")


def test_emptied_data_stops_every_change_except_a_restore(project):
    project.up()
    project.run("set", "word=glad")
    project.write("1")
    backup_id = project.back_up()
    for path in list(get_data_dir(project.host, "shop").iterdir()):
        path.unlink()
    project.fleet.wait(60)

    assert "[service." not in project.up(code=CONFLICT).stderr
    project.refuse("set", "word=sad", code=CONFLICT)
    project.refuse("rollback", code=CONFLICT)
    project.run("restore", backup_id, "--yes")

    assert list_data(project.host, "shop") == {"1"}


def test_a_host_whose_files_were_deleted_can_leave(project):
    project.hosts, project.application = {"h1": ["web"], "h2": ["web"]}, {"separate-data": True}
    project.up()
    project.write("1", host=1)
    for path in list(get_data_dir(project.fleet.hosts[1], "shop").iterdir()):
        path.unlink()
    project.fleet.wait(60)
    project.up(code=CONFLICT)

    project.hosts = {"h1": ["web"]}
    project.up()


@pytest.mark.parametrize("location", [LOCATION, DEFAULT_LOCATION])
def test_the_data_of_a_lost_host_needs_backups_elsewhere(project, environ, location):
    environ |= BACKUP_KEY
    project.location, project.hosts = location, {"h1": ["web"], "h2": ["web", "db"]}
    project.up()
    project.write("1", SERVER, host=1)
    project.fleet.hosts[1].send_command("data backup", service=SERVER)
    project.fleet.wait(5)
    project.hosts = {"h1": ["web", "db"]}
    project.refuse("restore", "--yes", code=CONFLICT)  # The data is still there.
    project.fleet.lose_host(project.fleet.hosts[1])
    project.fleet.wait(60)

    if location == DEFAULT_LOCATION:
        del project.fleet.data_worker.backups[f"{location}/shop.project", SERVER]
        project.refuse("restore", "--yes", code=NOT_FOUND)
    else:
        project.run("restore", "--yes")
        assert list_data(project.host, SERVER) == {"1"}


@pytest.fixture
def token(project, environ):
    """Let the commands on the first host send requests to the others."""
    fleet_files.create_token(project.fleet, environ)


def read_losses(project):
    """Return the host with the copy of each kind of data."""
    facts = InspectRing.read_reply(project.host.send_command("fleet inspect", owner="shop"))
    fleet = GetFleet.read_reply(project.host.send_command("fleet state", owner="shop"))
    state = RingState.build(facts, fleet)
    return {loss.data: loss.copy for loss in list_losses("shop", state, fleet.data)}


def deploy_with_server(project):
    """Deploy to two hosts, of which the second has the server and a backup of its first file."""
    project.fleet.data_worker.local_places.add(f"{DEFAULT_LOCATION}/shop.project")
    project.hosts = {"h1": ["web"], "h2": ["web", "db"]}
    project.up()
    project.write("1", SERVER, host=1)
    return project.back_up()


def lose_server_host(project):
    project.fleet.lose_host(project.fleet.hosts[1])
    project.fleet.wait(60)
    project.hosts = {"h1": ["web", "db"]}


@pytest.mark.usefixtures("token")
def test_the_copy_host_restores_the_data_of_a_lost_host(project):
    deploy_with_server(project)
    assert read_losses(project) == {"redis": "h1", "files": "h1"}

    lose_server_host(project)
    assert read_losses(project) == {"redis": "h1", "files": "h1"}
    assert project.read_json("backup", "--list")
    project.run("restore", "--yes")

    assert list_data(project.host, SERVER) == {"1"}
    assert read_losses(project) == {"redis": None, "files": None}


@pytest.mark.usefixtures("token")
def test_the_data_of_a_host_with_a_new_identity_is_restored_instead_of_moved(project):
    deploy_with_server(project)
    reverted = project.fleet.hosts[1]
    reverted.power_off()
    project.fleet.wait(60)
    (get_data_dir(reverted, SERVER) / "1").rename(get_data_dir(reverted, SERVER) / "0")
    for name in KEY_FILES:
        next(reverted.root.path.rglob(name)).unlink()
    reverted.power_on()
    project.fleet.wait(90)
    project.hosts = {"h1": ["web", "db"]}

    project.run("restore", "--yes")

    assert list_data(project.host, SERVER) == {"1"}


@pytest.mark.usefixtures("token")
def test_an_expelled_host_that_returns_raises_an_alert(project):
    def list_returns():
        project.fleet.wait(60)
        incidents = project.read_json("incident", "list")["incidents"]
        return [item for item in incidents if "h2 was removed" in json.dumps(item)]

    deploy_with_server(project)
    lost = project.fleet.hosts[1]
    member_id = lost.internals.sys.member_id
    lost.power_off()
    project.fleet.wait(60)
    project.hosts = {"h1": ["web", "db"]}
    project.unstopped_hosts = ("h2",)
    project.run("restore", "--yes")
    project.host.send_command("ring expel", member=member_id, keeps_tokens=True)
    assert not list_returns()

    lost.power_on()

    assert list_returns()


@pytest.mark.usefixtures("token")
def test_a_copy_on_an_unreachable_host_does_not_count(project):
    project.fleet.data_worker.local_places.add(f"{DEFAULT_LOCATION}/shop.project")
    project.hosts = {"h1": ["web", "db"], "h2": ["web"]}
    project.up()
    project.write("1", SERVER)
    project.back_up()

    project.fleet.lose_host(project.fleet.hosts[1])
    project.fleet.wait(60)

    assert read_losses(project) == {"redis": None, "files": None}


@pytest.mark.usefixtures("token")
def test_a_new_host_restores_an_earlier_backup_with_its_variables(project, environ):
    environ |= BACKUP_KEY
    project.location = LOCATION
    backup_id = deploy_with_server(project)
    project.write("2", SERVER, host=1)
    project.run("set", "word=sad")
    project.back_up()
    lose_server_host(project)

    project.refuse("restore", "ffffffff", "--yes", code=NOT_FOUND)
    assert project.read_json("restore", backup_id, "--yes")["backup"] == backup_id

    assert list_data(project.host, SERVER) == {"1"}
    assert "word" not in project.read_config()


def test_a_backup_that_follows_a_change_does_not_hide_the_last_regular_one(project):
    project.up()
    project.write("1")
    backup_id = project.back_up()
    project.write("2")
    project.run("set", "word=sad")
    project.fleet.wait(60)

    assert project.read_json("backup", "--list")[-1]["id"] == backup_id
    project.run("restore", "--yes")

    assert list_data(project.host, "shop") == {"1"}
    assert "word" not in project.read_config()


def test_uploaded_files_are_reverted(project):
    def upload(name, data):
        project.host.send_command("file upload", group=GROUP, name=name, data=data)

    def read_files():
        rows = project.host.send_command("file list", group=GROUP)["rows"]
        return {row["name"]: row["size"] for row in rows}

    project.up()
    project.write("1")
    upload("motd", b"first")
    project.back_up()
    upload("motd", b"the second")
    upload("later", b"")

    project.run("restore", "--yes")

    assert read_files() == {"motd": len(b"first")}


def interrupt_restore(project, monkeypatch, *arguments):
    """Let a restore fail after the hosts have replaced the data."""
    with monkeypatch.context() as patch:
        patch.setattr(restoring, "revert_files", Mock(side_effect=UnavailableError("h1", "is off")))
        project.run("restore", "--yes", *arguments, code=UNAVAILABLE)


@pytest.mark.parametrize("has_id", [(False, False), (True, False), (False, True)])
def test_repeating_an_interrupted_restore_keeps_the_later_writes(
    project, monkeypatch, tmp_path, has_id
):
    project.up()
    project.write("1")
    backup_id = project.back_up()
    project.write("2")
    first, repeated = ([backup_id] if is_named else [] for is_named in has_id)
    interrupt_restore(project, monkeypatch, *first)
    project.write("3")
    for word in ("glad", "sad", "calm"):
        project.run("set", f"word={word}")
    monkeypatch.setattr(local_state, "get_state_dir", lambda: tmp_path / "another machine")

    assert project.read_json("restore", "--yes", *repeated)["resumed"]
    assert list_data(project.host, "shop") == {"1", "3"}
    assert not project.read_json("restore", "--yes", *repeated)["resumed"]


def test_a_locked_ring_records_an_unfinished_restore(project, monkeypatch, people):
    project.up()
    locked_ring.lock(project.host, people)
    project.up()
    project.write("1")
    project.back_up()
    interrupt_restore(project, monkeypatch)

    assert project.read_json("restore", "--yes")["resumed"]
    assert not project.read_json("restore", "--yes")["resumed"]


def test_a_much_later_repetition_of_an_unfinished_restore_is_refused(project, monkeypatch):
    project.up()
    project.write("1")
    backup_id = project.back_up()
    interrupt_restore(project, monkeypatch, backup_id)
    monkeypatch.setattr(repeated_restore, "RECENT_S", 20)
    project.write("2")

    project.refuse("restore", backup_id, "--yes", code=CONFLICT)

    assert list_data(project.host, "shop") == {"1", "2"}


def test_a_repeated_restore_gets_the_same_backup_after_a_rollback(project):
    project.up()
    project.write("1")
    project.back_up()
    project.write("2")
    project.release = BAD
    project.run("restore", "--yes", code=FAILED)
    project.fleet.wait(60)  # The host backs up the data that it has put back.

    project.release = NEWER
    project.run("restore", "--yes")

    assert list_data(project.host, "shop") == {"1"}


def test_an_unfinished_restore_is_not_mistaken_for_that_of_a_later_backup(project, monkeypatch):
    project.up()
    project.write("1")
    project.back_up()
    interrupt_restore(project, monkeypatch)
    project.write("2")
    project.back_up()

    project.refuse("restore", "--yes", code=CONFLICT)


@pytest.mark.usefixtures("token")
@pytest.mark.parametrize("is_lost", [False, True])
def test_the_settings_of_a_server_return_with_its_data(project, environ, is_lost):
    def configure(word):
        project.run("config", "apply", f"{SERVER}.default", f"word={word}")
        project.fleet.wait(30)

    environ |= BACKUP_KEY
    project.location = LOCATION
    project.hosts = {"h1": ["web"], "h2": ["web", "db"]} if is_lost else {"h1": ["web", "db"]}
    project.up()
    project.write("1", SERVER, host=1 if is_lost else 0)
    configure("glad")
    backup_id = project.back_up()
    configure("sad")
    if is_lost:
        lose_server_host(project)

    project.run("restore", backup_id, "--yes")

    assert project.host.serves(SERVER, word="glad")


def test_a_generated_secret_returns_with_the_data_that_it_has_encrypted(project):
    variables = {"SECRET_KEY": {"type": "string", "secret": True}}
    schema = {"additionalProperties": True, "properties": {"env": {"properties": variables}}}
    files = {"config.schema.json": json.dumps(schema), "default.toml": DEFAULTS + "[env]\n"}
    files |= extend_config(key="{{cfg.env.SECRET_KEY}}")
    project.release = project.fleet.publish("t/shop/4", files)
    project.application = {"domains": ["shop.example.org"]}
    project.up()
    project.write("1")
    backup_id, saved_key = project.back_up(), project.read_running("key")
    with owned_by("shop"):
        text = dumps(project.build_document())
        fleet_files.apply(project.fleet, text, "--yes", "--rotate=shop_secret_key")
    assert project.read_running("key") != saved_key

    project.run("restore", backup_id, "--yes")
    project.up()

    assert project.read_running("key") == saved_key
