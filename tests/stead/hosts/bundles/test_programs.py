"""Tests of which parts of Stead `stead up` builds and uploads to each host.

Every host needs BASE. The two optional programs are the reverse proxy (PROXY), for a project with a
domain, and the WireGuard tunnel (TUNNEL), for a project with several hosts.
"""

from pathlib import Path
from unittest.mock import Mock

import pytest

from stead.bundle.parts import BASE, PROXY, TUNNEL
from stead.hosts import local_state
from stead.hosts.bundles import builds, upload
from stead.hosts.bundles.programs import Programs
from stead.hosts.bundles.sources import Sources
from stead.hosts.install import plan_installs
from stead.hosts.local_state import Archive
from stead.hosts.preflight import Survey
from steadlib.errors import BuildError, NotFoundError, StorageError

OLDER, CURRENT, NEWER = "20260101000000", "20260202000000", "20260303000000"


class BuildRecorder:
    """A fake builder that records started parts, and uploads as (host index, part, release)."""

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
        return Archive(path=Path(part), release=CURRENT, sha256="")

    def send(self, ssh: Mock, archive: Archive, name: str) -> None:
        assert (ssh.number, name, archive.release) not in self.sent
        self.sent.add((ssh.number, name, archive.release))


@pytest.fixture
def recorder(monkeypatch: pytest.MonkeyPatch) -> BuildRecorder:
    recorder = BuildRecorder()
    monkeypatch.delenv("STEAD_RELEASE", raising=False)
    monkeypatch.setattr(local_state, "find_own_release", lambda: CURRENT)
    monkeypatch.setattr(local_state, "find_archive", lambda _: recorder.archive)
    monkeypatch.setattr(builds, "Builds", lambda *_: recorder)
    monkeypatch.setattr(upload, "send", recorder.send)
    monkeypatch.setattr(Archive, "verify", lambda _: None)
    return recorder


def make_survey(
    release: str = "", *, proxy: str = "", tunnel: str = "", version: str = ""
) -> Survey:
    """Describe a host by its installed releases. Without arguments, the host is new."""
    services = {"shop": release, PROXY: proxy, TUNNEL: tunnel}
    facts = {
        "release": release,
        "version": version,
        "packages": f"{PROXY}/1/{proxy or '*'} {TUNNEL}/1/{tunnel or '*'}",
        "services": " ".join(filter(services.get, services)),
    }
    return Survey.parse("".join(f"stead-survey {name} {value}\n" for name, value in facts.items()))


def run_install(*surveys: Survey, domain: bool = True, is_private: bool = True) -> Programs:
    """Run the installation steps for the described hosts."""
    needed = [PROXY] * domain + [TUNNEL] * (is_private and len(surveys) > 1)
    by_host = {Mock(number=number): survey for number, survey in enumerate(surveys)}
    sources = Sources(Mock())
    programs = Programs(by_host, sources, needed)
    plan_installs(by_host, sources, programs, yes=True)
    programs.install(needed)
    programs.install(needed)  # A second call sends nothing again.
    assert not any(ssh.method_calls for ssh in by_host)
    return programs


def test_single_host_without_domain_gets_programs_only_on_demand(recorder: BuildRecorder) -> None:
    programs = run_install(make_survey(), domain=False)
    assert (recorder.started, recorder.sent) == ([BASE], set())
    assert programs.install([TUNNEL])
    assert recorder.sent == {(0, TUNNEL, CURRENT)}


def test_program_builds_start_before_base_build(recorder: BuildRecorder) -> None:
    run_install(make_survey(CURRENT, proxy=CURRENT), make_survey())
    assert recorder.started == [PROXY, TUNNEL, BASE]
    assert recorder.sent == {(1, PROXY, CURRENT), (0, TUNNEL, CURRENT), (1, TUNNEL, CURRENT)}


def test_up_to_date_hosts_need_no_build_or_upload(recorder: BuildRecorder) -> None:
    run_install(*[make_survey(CURRENT, proxy=CURRENT, tunnel=CURRENT)] * 2)
    run_install(*[make_survey(CURRENT, proxy=CURRENT)] * 2, is_private=False)
    run_install(make_survey(NEWER, proxy=CURRENT))
    assert (recorder.started, recorder.sent) == ([], set())


@pytest.mark.parametrize(
    "survey", [make_survey(CURRENT), make_survey(NEWER), make_survey(CURRENT, proxy=OLDER)]
)
def test_a_missing_or_outdated_program_is_built_alone(
    recorder: BuildRecorder, survey: Survey
) -> None:
    run_install(survey)
    assert (recorder.started, recorder.sent) == ([PROXY], {(0, PROXY, CURRENT)})


def test_an_upgrade_includes_the_programs_of_other_projects(recorder: BuildRecorder) -> None:
    run_install(make_survey(OLDER, proxy=OLDER), domain=False)
    assert recorder.sent == {(0, PROXY, CURRENT)}


def test_prebuilt_release_needs_no_build_and_no_second_upload_to_new_host(
    recorder: BuildRecorder,
) -> None:
    recorder.archive = Archive(path=Path("release"), release=CURRENT, sha256="")
    run_install(make_survey(CURRENT), make_survey(), is_private=False)
    assert (recorder.started, recorder.sent) == ([], {(0, PROXY, CURRENT)})


@pytest.mark.parametrize(("part", "error"), [(PROXY, BuildError), (BASE, NotFoundError)])
def test_failed_build_is_fatal_only_if_host_lacks_program(
    recorder: BuildRecorder, part: str, error: type
) -> None:
    recorder.broken = {part}
    run_install(make_survey(OLDER, proxy=OLDER))
    with pytest.raises(error):
        run_install(make_survey(OLDER))
    assert not recorder.sent


def test_a_program_from_an_old_branch_is_not_installed(recorder: BuildRecorder) -> None:
    """The local build has a later timestamp than the host's Stead, but a lower version number."""
    with pytest.raises(NotFoundError):
        run_install(make_survey(OLDER, version="99.0.0"))
    assert not recorder.started


@pytest.mark.parametrize("without_proxy", [make_survey(), make_survey(CURRENT)])
def test_too_little_space_for_a_missing_program_is_reported_before_any_build(
    recorder, without_proxy
):
    """A host that already has an older proxy is upgraded despite the lack of space."""

    def check(part=BASE):
        if part != BASE:
            raise StorageError("the cache", "is too small")

    recorder.check, recorder.broken = check, {PROXY}
    with pytest.raises(StorageError):
        run_install(without_proxy)
    assert not recorder.started
    run_install(make_survey(OLDER, proxy=OLDER))
    assert BASE in recorder.started
