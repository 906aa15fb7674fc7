"""The reverse proxy and the tunnel reach exactly the hosts that need them."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from stead.bundle.parts import BASE, PROXY, TUNNEL
from stead.project import local_state
from stead.project.bundles import builds, upload
from stead.project.configuration.project_file import Login, Project
from stead.project.local_state import Archive
from stead.project.preflight import Survey
from stead.project.steps.install import plan_installs
from steadlib.errors import BuildError, NotFoundError, StorageError

OLDER, OWN, NEWER = "20260101000000", "20260202000000", "20260303000000"


class World:
    """A record of one command's builds and uploads."""

    def __init__(self) -> None:
        self.started: list[str] = []
        self.broken: set[str] = set()
        self.sent: set[tuple[int, str, str]] = set()
        self.archive: Archive | None = None
        self.check = self.close = Mock()

    def start(self, part: str) -> None:
        if part not in self.started:
            self.started.append(part)

    def provide(self, part: str) -> Archive:
        self.start(part)
        if part in self.broken:
            raise BuildError(part, "failed")
        return Archive(path=Path(part), release=OWN, sha256="")

    def send(self, ssh: Mock, archive: Archive, name: str) -> None:
        assert (ssh.number, name, archive.release) not in self.sent
        self.sent.add((ssh.number, name, archive.release))


@pytest.fixture
def world(monkeypatch: pytest.MonkeyPatch) -> World:
    world = World()
    monkeypatch.delenv("STEAD_RELEASE", raising=False)
    monkeypatch.setattr(local_state, "find_own_release", lambda: OWN)
    monkeypatch.setattr(local_state, "find_archive", lambda _: world.archive)
    monkeypatch.setattr(builds, "Builds", lambda *_: world)
    monkeypatch.setattr(upload, "send", world.send)
    monkeypatch.setattr(Archive, "verify", lambda _: None)
    return world


def host(release: str = "", *, proxy: str = "", tunnel: str = "", version: str = "") -> Survey:
    services = {"shop": release, PROXY: proxy, TUNNEL: tunnel}
    facts = {
        "release": release,
        "version": version,
        "packages": f"{PROXY}/1/{proxy or '*'} {TUNNEL}/1/{tunnel or '*'}",
        "services": " ".join(filter(services.get, services)),
    }
    return Survey.parse("".join(f"stead-survey {name} {value}\n" for name, value in facts.items()))


def up(*surveys: Survey, domain: bool = True, is_private: bool = True) -> Mock:
    logins = tuple(Login.parse(f"web{number}") for number in range(len(surveys)))
    project = Project(name="shop", hosts=logins, domains=("shop.test",) if domain else ())
    hosts = Mock(project=project, uses_private_network=is_private)
    by_host = {Mock(number=number): survey for number, survey in enumerate(surveys)}
    plan_installs(hosts, by_host, list(by_host))
    hosts.install_programs(())
    hosts.install_programs(())  # A second call sends nothing again.
    assert not any(ssh.method_calls for ssh in by_host)
    return hosts


def test_one_host_without_a_domain_gets_no_program_until_a_step_asks(world: World) -> None:
    hosts = up(host(), domain=False)
    assert (world.started, world.sent) == ([BASE], set())
    hosts.install_programs([TUNNEL])
    assert hosts.snapshots.clear.called
    assert world.sent == {(0, TUNNEL, OWN)}


def test_the_compiler_starts_before_the_base_is_built(world: World) -> None:
    up(host(OWN, proxy=OWN), host())
    assert world.started == [PROXY, TUNNEL, BASE]
    assert world.sent == {(1, PROXY, OWN), (0, TUNNEL, OWN), (1, TUNNEL, OWN)}


def test_hosts_that_lack_nothing_cause_no_work(world: World) -> None:
    up(*[host(OWN, proxy=OWN, tunnel=OWN)] * 2)
    up(*[host(OWN, proxy=OWN)] * 2, is_private=False)
    up(host(NEWER, proxy=OWN))
    assert (world.started, world.sent) == ([], set())


@pytest.mark.parametrize("survey", [host(OWN), host(NEWER), host(OWN, proxy=OLDER)])
def test_a_missing_or_outdated_program_is_built_alone(world: World, survey: Survey) -> None:
    up(survey)
    assert (world.started, world.sent) == ([PROXY], {(0, PROXY, OWN)})


def test_an_upgrade_includes_the_programs_of_other_projects(world: World) -> None:
    up(host(OLDER, proxy=OLDER), domain=False)
    assert world.sent == {(0, PROXY, OWN)}


def test_a_release_supplies_the_programs_and_is_sent_to_a_new_host_only_once(world: World) -> None:
    world.archive = Archive(path=Path("release"), release=OWN, sha256="")
    up(host(OWN), host(), is_private=False)
    assert (world.started, world.sent) == ([], {(0, PROXY, OWN)})


@pytest.mark.parametrize(("part", "error"), [(PROXY, BuildError), (BASE, NotFoundError)])
def test_a_failed_build_is_fatal_only_without_the_program(
    world: World, part: str, error: type
) -> None:
    world.broken = {part}
    up(host(OLDER, proxy=OLDER))
    with pytest.raises(error):
        up(host(OLDER))
    assert not world.sent


def test_a_program_from_an_old_branch_is_not_installed(world: World) -> None:
    with pytest.raises(NotFoundError):
        up(host(OLDER, version="99.0.0"))
    assert not world.started


def test_the_tunnel_of_a_single_host_is_upgraded_before_the_locks_are_taken(world: World) -> None:
    up(host(OWN, tunnel=OLDER), domain=False)
    assert world.sent == {(0, TUNNEL, OWN)}


@pytest.mark.parametrize("without_proxy", [host(), host(OWN)])
def test_too_little_space_for_a_missing_program_is_reported_before_any_build(world, without_proxy):
    def check(part=BASE):
        if part != BASE:
            raise StorageError("the cache", "is too small")

    world.check, world.broken = check, {PROXY}
    with pytest.raises(StorageError):
        up(without_proxy)
    assert not world.started
    up(host(OLDER, proxy=OLDER))
    assert BASE in world.started
