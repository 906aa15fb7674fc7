"""The keys that say which package runs where, and under which name."""

from hart.keys.format import generate_signing_pair
from steadlib.errors import UnavailableError
from tests.support.fleet_keys.row import REQUIRED, Meaningless, Row
from tests.support.fleet_keys.simulated_stage import command, package, reload
from tests.support.sim.fleet import fleet, patches
from tests.support.sim.fleet.fleet import TIMESTAMP
from tests.support.sim.fleet.service import extend_config
from tests.support.supervisor.simulated_depot import LongPollingDepots

DEPOTS = A, B = "https://a.depot.test", "https://b.depot.test"
KEYS = {
    name: generate_signing_pair(name, TIMESTAMP, name.encode() * 32).public.text() for name in "ab"
}
ROLLING = 'service.web.update_strategy = "rolling"\n'


def list_hosts(stage):
    return sorted(process.host for process in stage.list_running())


def read_version(stage):
    return {release.split("/")[2] for release in stage.read("release")}


def publish_versions(stage):
    for channel in ("beta", "edge"):
        stage.publish(channel=channel)


def find_followed_channels(stage):
    """Publish a release in each channel, and return those whose release has started."""
    channels = ("stable", "beta", "edge")
    releases = {stage.publish(channel=channel): channel for channel in channels}
    stage.fleet.wait(90)
    return {releases.get(release) for release in stage.read("release")}


def follow_release(stage):
    """Return whether a release starts while the other host is silent, and whether it does later."""
    first, second = stage.hosts
    second.hang_supervisor(90)
    release = stage.publish()
    stage.fleet.wait(85)
    has_started_alone = first.serves(release=release)
    stage.fleet.wait(90)
    return has_started_alone, stage.read("release") == {release}


def follows_a_demotion(stage):
    release = stage.publish()
    stage.fleet.until("the release runs", lambda: stage.read("release") == {release})
    stage.fleet.wait(20)
    stage.fleet.depot.demote(release)
    stage.fleet.wait(90)
    return stage.read("release") != {release}


def serve_depots(stage):
    """Let only the default depot and DEPOTS respond, and record the addresses of the requests."""
    stage.requests = []

    def locate(method):
        async def request(self, url, *arguments, **options):
            stage.requests.append(address := url or self.configured_url)
            if address not in (None, *DEPOTS):
                raise UnavailableError(address, "does not resolve")
            return await method(self, url, *arguments, **options)

        return request

    names = ("fetch_latest", "poll_latest", "has_release", "is_in_channel", "_fetch")
    methods = {name: locate(getattr(LongPollingDepots, name)) for name in names}
    stage.patch(patches, "LongPollingDepots", type("Depots", (LongPollingDepots,), methods))


def list_asked_depots(stage):
    stage.fleet.wait(70)  # An earlier request may still be waiting for its response.
    stage.requests.clear()
    stage.fleet.wait(130)
    return set(stage.requests)


def list_key_files(stage):
    return list(stage.hosts[0].root.path.glob("cache/keys/[ab]-*.pub"))


def delete_key_files(stage):
    for path in list_key_files(stage):
        path.unlink()


def find_stopping_bundles(stage):
    """Return the names under which `stead svc stop` reaches the service."""
    names = []
    for name in ("one", "two"):
        stage.hosts[0].stead("svc", "stop", name)
        if not stage.list_running():
            names.append(name)
            stage.run("svc", "start", "web")
    return names


def name_ring_for_staging(stage):
    stage.patch(fleet, "RING", "fleet-staging")
    stage.options = ["--env=staging"]


ROWS = [
    Row(
        key="hosts",
        hosts=2,
        observe=list_hosts,
        unset=REQUIRED,
        values=[({"h1": ["web"], "h2": ["web"]}, ["h1", "h2"]), ({"h1": ["web"]}, ["h1"])],
        dangling=[{"h1": ["web"], "h9": ["web"]}, {"h1": ["web"], "h2": ["wbe"]}],
        undo=[command("svc", "unload", "web", host=1), lambda stage: stage.hosts[1].power_off()],
    ),
    Row(
        key="service.roles",
        hosts=2,
        file='hosts = { h1 = ["a"], h2 = ["b"] }\nrole = { a = {}, b = {}, spare = {} }',
        observe=list_hosts,
        unset=REQUIRED,
        values=[(["a"], ["h1"]), (["a", "b"], ["h1", "h2"])],
        dangling=[["a", "nowhere"], ["spare"]],
        undo=[command("svc", "unload", "web"), command("svc", "stop", "web")],
    ),
    Row(
        key="service.ident",
        prepare=publish_versions,
        observe=read_version,
        unset=REQUIRED,
        values=[(f"t/web/2/{TIMESTAMP}", {"2"}), (f"t/web/3/{TIMESTAMP}", {"3"})],
        dangling=["t/nothing", "t/web/9", f"t/web/9/{TIMESTAMP}"],
        undo=[command("svc", "load", f"t/web/1/{TIMESTAMP}", "--force")],
    ),
    Row(
        key="service.group",
        prepare=package(extend_config(group="{{svc.group}}")),
        observe=lambda stage: stage.read("group"),
        unset={"default"},
        values=[("blue", {"blue"}), ("green", {"green"})],
        dangling=Meaningless("the key creates the group that it names"),
        undo=[reload("--group=default")],
    ),
    Row(
        key="service.desired_state",
        observe=list_hosts,
        unset=["h1"],
        values=[("down", []), ("up", ["h1"])],
        dangling=["sideways"],
        undo=[command("svc", "start", "web")],
    ),
    Row(
        key="service.channel",
        file=ROLLING,
        observe=find_followed_channels,
        unset={"stable"},
        values=[("beta", {"beta"}), ("edge", {"edge"})],
        dangling=["nowhere"],
        undo=[reload("--channel=stable")],
    ),
    Row(
        key="service.update_strategy",
        hosts=2,
        observe=follow_release,
        unset=(False, False),
        values=[("rolling", (False, True)), ("at-once", (True, True))],
        dangling=["sometimes"],
        undo=[reload("--strategy=none")],
    ),
    Row(
        key="service.update_condition",
        file=ROLLING,
        observe=follows_a_demotion,
        unset=False,
        values=[("track-channel", True), ("latest", False)],
        dangling=["oldest"],
        undo=[reload("--update-condition=latest")],
    ),
    Row(
        key="service.bldr_url",
        file=ROLLING,
        prepare=serve_depots,
        observe=list_asked_depots,
        unset={None},
        values=[(A, {A}), (B, {B})],
        dangling=["https://nowhere.test"],
        undo=[reload("--url", B)],
    ),
    Row(
        key="fleet.depot",
        file=ROLLING,
        prepare=serve_depots,
        observe=list_asked_depots,
        unset={None},
        values=[(A, {A}), (B, {B})],
        dangling=["https://nowhere.test"],
        undo=[reload("--url", B)],
    ),
    Row(
        key="fleet.origin_keys",
        observe=lambda stage: [path.name[0] for path in list_key_files(stage)],
        unset=[],
        values=[([KEYS["a"]], ["a"]), ([KEYS["b"]], ["b"])],
        dangling=[["keys/missing.pub"]],
        undo=[delete_key_files],
    ),
    Row(
        key="fleet.name",
        observe=list_hosts,
        unset=["h1"],
        # The key only guards against the wrong ring, so no second value can be applied.
        values=[("fleet", ["h1"]), ("fleet", ["h1"])],
        dangling=["another-ring"],
        undo=Meaningless("a running ring cannot be renamed"),
    ),
    Row(
        key="environments",
        path=("environments", "staging"),
        hosts=2,
        prepare=name_ring_for_staging,
        observe=list_hosts,
        unset=REQUIRED,
        values=[({"hosts": {"h1": ["web"]}}, ["h1"]), ({"hosts": {"h2": ["web"]}}, ["h2"])],
        dangling=[
            {"hosts": {"h9": ["web"]}},
            {"hosts": {"h2": ["web"]}, "service": {"wbe": {"group": "blue"}}},
        ],
        undo=[command("svc", "stop", "web")],
    ),
    Row(
        key="service.bundle",
        observe=find_stopping_bundles,
        unset=[],
        values=[("t/one", ["one"]), ("t/two", ["two"])],
        dangling=Meaningless("the key is a label, and the bundle's package is never needed"),
        undo=[command("svc", "unload", "web")],
    ),
]
