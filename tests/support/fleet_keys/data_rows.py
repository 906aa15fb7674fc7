"""The keys of configuration, secrets, data, alerts and reboots."""

from contextlib import suppress
from itertools import count
from types import SimpleNamespace

from steadlib.errors import NotFoundError, SteadError
from supervisor.features.notifications import webhook
from tests.support.fleet_keys.row import A_FLAG, REQUIRED, Edit, Meaningless, Row
from tests.support.fleet_keys.simulated_stage import command, package
from tests.support.fleet_keys.situations import merge
from tests.support.sim.fleet.change_outcomes import read_secret
from tests.support.sim.fleet.data_worker import BACKUP_KEY, get_data_dir, list_data
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.service import CRASHES, DEFAULTS, extend_config

GROUP = "web.default"
PASSWORD = f'secret.web.keys = ["{GROUP}:password"]\n'
OTHER_ROLES = 'hosts = { h2 = ["a"], h3 = ["b"] }\nrole = { a = {}, b = {} }'
WEBHOOK = "https://chat.test/hook"
BUCKETS = ONE, TWO = "s3://one/backups", "s3://two/backups"
BACKED_UP = f'fleet.backup-to = "{ONE}"\n'
ONLY_IN_THE_FILE = Meaningless("the hosts read it from the stored file, which only apply changes")


def read_config(*keys):
    return lambda stage: tuple(value for key in keys for value in stage.read(key))


def provide_secret(stage):
    stage.environ["STEAD_SECRET_WEB"] = "hunter2"
    defaults = {"default.toml": f'{DEFAULTS}token = "none"\n'}
    package(defaults | extend_config(token="{{cfg.token}}"))(stage)


def keeps_a_manual_value(stage):
    """Return the keys whose manual values outlast an apply of the present file."""
    value = f"manual-{stage.fleet.now}"  # An earlier value would count as a rollback.
    stage.run("config", "apply", GROUP, f"word={value}", f"token={value}", "--wait=120")
    stage.apply_again()
    return [key for key in ("word", "token") if stage.read(key) == {value}]


def generates_a_value(stage):
    """Return whether the service gets a random password after its stored one is forgotten."""
    stage.run("config", "secret-readers", GROUP, "--forget", "password")
    stage.fleet.wait(10)
    earlier = stage.read("password")
    stage.apply_again()
    is_generated = [len(value) for value in stage.read("password") - earlier] == [64]
    if not is_generated:
        stage.environ["STEAD_SECRET_WEB"] = "hunter2"
        stage.apply_again()
        stage.environ.clear()
    return is_generated


def store_first_password(stage):
    stage.run("config", "apply", "--secret", GROUP, "password", "--for=h1", stdin="hunter2")


def list_readers(stage):
    """Return the hosts whose own key opens the stored secret."""
    names = []
    for host in stage.hosts:
        with suppress(SteadError):
            read_secret(host)
            names.append(host.name)
    return names


def provide_buckets(stage):
    stage.environ |= BACKUP_KEY
    worker = stage.fleet.data_worker
    open_location = worker._open

    def open_existing(task):
        place = task.location.place
        if place.startswith("s3:") and not place.startswith(stage.buckets):
            raise NotFoundError(place, "does not exist")
        return open_location(task)

    stage.buckets, stage.numbers = BUCKETS, count(1)
    stage.patch(worker, "_open", open_existing)


def provide_local_directory(stage):
    provide_buckets(stage)
    stage.fleet.data_worker.local_places.add("/backups/fleet.fleet")


def write_file(stage):
    """Write a new file into the data directory on each host, and return their names."""
    names = [str(next(stage.numbers)) for _ in stage.hosts]
    for host, name in zip(stage.hosts, names, strict=True):
        (get_data_dir(host, "web") / name).touch()
    return names


def list_places(stage, name):
    """Return the buckets and hosts that have a backup of a file."""
    backups = stage.fleet.data_worker.backups.items()
    places = (place for (place, _), saved in backups if any(name in item.names for item in saved))
    return sorted(place.partition("/backups")[0] for place in places)


def await_hourly_backup(stage):
    stage.fleet.wait(90)
    stage.skip_to(3540, 3600)
    stage.fleet.wait(60)
    stage.skip_to(3540, 3600)
    stage.fleet.wait(150)


def find_hourly_backups(stage):
    names = write_file(stage)
    await_hourly_backup(stage)
    return [list_places(stage, name) for name in names]


def find_copied_backups(stage):
    """Return the hosts that have a backup of a new file on the first host."""
    name = str(next(stage.numbers))
    (get_data_dir(stage.hosts[0], "web") / name).touch()
    await_hourly_backup(stage)
    return [place.removesuffix(":") for place in list_places(stage, name)]


def delete_bucket(stage):
    stage.buckets = (TWO,)
    list_backup_hours(stage)  # The hosts notice it at their next backup.


def list_backup_hours(stage):
    """Return those of the hours 3 and 4 in which a new file is backed up."""
    hours = []
    for hour in (2, 3, 4):
        (name,) = write_file(stage)
        stage.skip_to(hour * 3600 + 3400)
        stage.fleet.wait(150)  # A backup that the jump has passed over is made up now.
        if hour > 2 and list_places(stage, name):
            hours.append(hour)
    return hours


def starts_on_a_second_host(stage):
    document = stage.document
    stage.apply(merge(document, {"hosts": {"h2": ["web"]}}))
    has_started = stage.hosts[1].serves()
    stage.apply(document)
    return has_started


def list_shares(stage):
    """Return the mount points of the shares that the hosts' data directories are on."""
    shares = stage.fleet.data_worker.shares
    directories = filter(None, (shares.find_attached(host, "web") for host in stage.hosts))
    return {directory.name.rsplit("/", 2)[0] for directory in directories}


def rename(name, former=None):
    """Return the [service] table in which the only service has a name."""
    source = {"data-from": former} if former else {}
    return {name: {"ident": "t/web", "roles": ["web"], **source}}


def start_with_data(stage):
    stage.apply({"hosts": {"h1": ["web"]}, "service": rename("first")})
    (get_data_dir(stage.hosts[0], "first") / "1").touch()
    stage.fleet.wait(100)


def list_owners(stage):
    """Return the running services that have the data."""
    host = stage.hosts[0]
    return [name for name in host.holder.running() if list_data(host, name)]


def receive_alerts(stage):
    stage.environ["STEAD_SECRET_ALERTS"], stage.alerts = WEBHOOK, []

    async def post(url, content, _):
        stage.alerts.append(SimpleNamespace(url=url, content=content, at=stage.fleet.now))
        return 204, b""

    stage.patch(webhook, "post", post)


def list_alerted_urls(stage):
    stage.alerts.clear()
    stage.publish(CRASHES)
    stage.fleet.wait(120)
    return {alert.url for alert in stage.alerts}


def list_reboot_times(stage):
    """Return those of three times of day at which the first host reboots for a patch."""
    host, times = stage.hosts[0], []
    for time, minute in (("03:05", 185), ("03:45", 225), ("06:05", 365)):
        stage.skip_to(60 * minute)
        stage.skip_day()  # A host reboots only once in each window.
        boots, host.needs_reboot = host.boot_count, True
        stage.fleet.wait(200)
        host.needs_reboot = False
        if host.boot_count > boots:
            times.append(time)
    return times


ROWS = [
    Row(
        key="config",
        path=("config", GROUP),
        observe=read_config("word", "stubborn"),
        unset=("first", False),
        values=[
            ({"word": "one", "stubborn": True}, ("one", True)),
            ({"word": "two"}, ("two", False)),
        ],
        dangling=[{"wrod": "three"}, Edit('config."nothing.default".word = "three"')],
        undo=[command("config", "apply", GROUP, "--unset", "word")],
    ),
    Row(
        key="keep",
        path=("keep", GROUP),
        file=f'config."{GROUP}".stubborn = false',
        prepare=provide_secret,
        observe=keeps_a_manual_value,
        unset=[],
        values=[(["word"], ["word"]), (["token"], ["token"])],
        dangling=[["tokne"], Edit('keep."nothing.default" = ["word"]')],
        undo=Meaningless("the key exists to let operators change and delete these values"),
    ),
    Row(
        key="secret.keys",
        file="secret.web.generate = false",
        prepare=provide_secret,
        observe=read_config("password", "token"),
        unset=REQUIRED,
        values=[
            ([f"{GROUP}:password"], ("hunter2", "none")),
            ([f"{GROUP}:token"], ("none", "hunter2")),
        ],
        dangling=[["nothing.default:token"], [f"{GROUP}:tokne"]],
        undo=[
            command("config", "apply", GROUP, "--unset", "password"),
            command("config", "apply", GROUP, "password=plain"),
        ],
    ),
    Row(
        key="secret.generate",
        file=PASSWORD,
        prepare=store_first_password,
        observe=generates_a_value,
        unset=False,
        values=[(True, True), (False, False)],
        dangling=A_FLAG,
        undo=Meaningless("only apply reads it; the row of secret.keys removes the value"),
    ),
    Row(
        key="secret.roles",
        hosts=3,
        file=PASSWORD + OTHER_ROLES,
        prepare=provide_secret,
        observe=list_readers,
        unset=["h1"],
        values=[(["web", "a"], ["h1", "h2"]), (["web", "b"], ["h1", "h3"])],
        dangling=[["web", "nowhere"]],
        undo=[command("config", "secret-readers", GROUP, "--remove", "h2")],
    ),
    Row(
        key="fleet.backup-to",
        prepare=provide_buckets,
        observe=find_hourly_backups,
        unset=[["h1"]],
        values=[(ONE, [["s3://one"]]), (TWO, [["s3://two"]])],
        dangling=["s3://nothing/backups"],
        undo=[delete_bucket],
    ),
    Row(
        key="fleet.backup-at",
        file=BACKED_UP,
        prepare=provide_buckets,
        observe=list_backup_hours,
        unset=[3, 4],
        values=[("0 3 * * *", [3]), ("0 4 * * *", [4])],
        dangling=["0 0 31 2 *", "sometimes"],
        undo=[delete_bucket],
    ),
    Row(
        key="fleet.backup-copy-role",
        hosts=3,
        file=f'fleet.backup-to = "/backups"\n{OTHER_ROLES}',
        prepare=provide_local_directory,
        observe=find_copied_backups,
        unset=["h1"],
        values=[("a", ["h1", "h2"]), ("b", ["h1", "h3"])],
        dangling=["nowhere"],
        undo=ONLY_IN_THE_FILE,
    ),
    Row(
        key="service.disposable-data",
        file=BACKED_UP,
        prepare=provide_buckets,
        observe=find_hourly_backups,
        unset=[["s3://one"]],
        values=[(True, [[]]), (False, [["s3://one"]])],
        dangling=A_FLAG,
        undo=ONLY_IN_THE_FILE,
    ),
    Row(
        key="service.separate-data",
        hosts=2,
        file="hosts.h2 = []",
        prepare=package({"service.toml": 'data = ["app/uploads"]'}),
        observe=starts_on_a_second_host,
        unset=False,
        values=[(True, True), (False, False)],
        dangling=A_FLAG,
        undo=ONLY_IN_THE_FILE,
    ),
    Row(
        key="service.shared-data",
        file='fleet.name = "fleet"\nservice.web = { isolate = true, publish = [] }',
        prepare=lambda stage: stage.stack.enter_context(assuming_isolation()),
        observe=list_shares,
        unset=set(),
        values=[("/mnt/shared", {"/mnt/shared"}), ("", set())],
        dangling=["shared", "/mnt/../etc"],
        undo=ONLY_IN_THE_FILE,
    ),
    Row(
        key="service.data-from",
        path=("service",),
        prepare=start_with_data,
        observe=list_owners,
        without=rename("fourth"),
        unset=REQUIRED,
        values=[(rename("second", "first"), ["second"]), (rename("third", "second"), ["third"])],
        dangling=[rename("fourth", "nothing")],
        undo=Meaningless("the data moves once, and the key has no effect afterwards"),
    ),
    Row(
        key="fleet.alerts",
        file='service.web.update_strategy = "rolling"',
        prepare=receive_alerts,
        observe=list_alerted_urls,
        unset=set(),
        values=[(True, {WEBHOOK}), (False, set())],
        dangling=A_FLAG,
        undo=[command("config", "secret-readers", "stead.notifications", "--forget", "webhook")],
    ),
    Row(
        key="fleet.reboot-at",
        hosts=2,
        observe=list_reboot_times,
        unset=[],
        values=[("0 3 * * *", ["03:05", "03:45"]), ("0 6 * * *", ["06:05"])],
        dangling=["0 0 31 2 *", "sometimes"],
        undo=ONLY_IN_THE_FILE,
    ),
    Row(
        key="fleet.reboot-window",
        hosts=2,
        file='fleet.reboot-at = "0 3 * * *"',
        observe=list_reboot_times,
        unset=["03:05", "03:45"],
        values=[("30m", ["03:05"]), ("4h", ["03:05", "03:45", "06:05"])],
        dangling=["a while"],
        undo=ONLY_IN_THE_FILE,
    ),
    Row(
        key="fleet.reboot-single-instances",
        file='fleet.reboot-at = "0 6 * * *"',
        observe=list_reboot_times,
        unset=[],
        values=[(True, ["06:05"]), (False, [])],
        dangling=A_FLAG,
        undo=ONLY_IN_THE_FILE,
    ),
]
