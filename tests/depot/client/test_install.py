"""Tests for installing a package and its transitive dependencies from a depot.

They cover release selection, installation order, signature checks and the artifact cache.
`publish_app` publishes three packages: APP and its dependencies LIB and BASE. A report's `new`
lists the newly installed releases, and an error's `next` is the suggested next step.
"""

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from depot.client import artifacts
from depot.client.api import Depot
from depot.client.artifacts import KEY_PRECHECK_MIN_SIZE, open_artifact
from depot.client.install import obtain
from depot.client.release_choice import (
    ReleaseSource,
    choose_release,
    parse_cached_idents,
    sort_for_install,
)
from hart.artifact import sign_payload
from hart.ident import Ident
from hart.target import Target
from steadlib.errors import (
    FormatError,
    InputError,
    NotFoundError,
    StorageError,
    TrustError,
    UnavailableError,
)
from tests.support.depot.install_host import APP, BASE, FAST_SETTINGS, LIB, Host, simulator
from tests.support.depot.simulator import (
    RELEASE,
    TARGET,
    Simulator,
    ident,
    key_of,
    make_package,
)
from tests.support.errors import raises_error

__all__ = ["simulator"]  # Fixtures.


@pytest.fixture
def host(tmp_path: Path, simulator: Simulator) -> Host:
    # The host trusts the keys of these two origins.
    return Host(tmp_path, simulator, "acme", "base")


# --- release selection and installation order


OLD, NEW = ident("acme/app/1.0"), ident("acme/app/2.0")


@pytest.mark.parametrize(
    ("remote", "local", "ignore_local", "expected"),
    [
        (NEW, OLD, False, (NEW, ReleaseSource.DEPOT)),
        (OLD, NEW, False, (NEW, ReleaseSource.INSTALLED)),
        (OLD, NEW, True, (OLD, ReleaseSource.DEPOT)),
        (OLD, OLD, False, (OLD, ReleaseSource.DEPOT)),
        (None, OLD, False, (OLD, ReleaseSource.INSTALLED)),
        (None, OLD, True, None),
        (OLD, None, False, (OLD, ReleaseSource.DEPOT)),
        (None, None, False, None),
    ],
)
def test_installed_release_is_preferred_only_if_strictly_newer(
    remote: Ident | None,
    local: Ident | None,
    *,
    ignore_local: bool,
    expected: tuple[Ident, ReleaseSource] | None,
) -> None:
    choice = choose_release(remote, local, channel="stable", ignore_local=ignore_local)
    assert (None if choice is None else (choice.ident, choice.source)) == expected


@given(st.permutations(range(6)), st.data())
def test_dependencies_are_sorted_before_their_dependents(
    order: list[int], data: st.DataObject
) -> None:
    idents = [ident(f"acme/p{number}") for number in order]
    # Each package depends only on earlier ones, so the graph has no cycle.
    dependencies = {
        release: data.draw(st.lists(st.sampled_from(idents[:index]), unique=True)) if index else []
        for index, release in enumerate(idents)
    }
    ordered = sort_for_install(dependencies)
    assert sorted(map(str, ordered)) == sorted(map(str, idents))
    for index, release in enumerate(ordered):
        assert set(dependencies[release]) <= set(ordered[:index])


def test_sorting_rejects_a_dependency_cycle() -> None:
    with raises_error("format", thing="the packages to install"):
        sort_for_install({APP: [LIB], LIB: [APP]})


def test_cached_file_names_are_parsed_filtered_and_sorted_newest_first() -> None:
    """Names and versions can contain dashes, so only a file's content identifies it for certain."""
    names = [
        f"acme-app-{version}-{RELEASE}-{TARGET}.hart" for version in ("1.0", "2.0-rc1", "10.0")
    ]
    names += [
        "acme-app.hart",
        f"acme-application-1.0-{RELEASE}-{TARGET}.hart",
        f"acme-app-1.0-{RELEASE}-other.hart",
    ]
    releases = parse_cached_idents(names, Ident.parse("acme/app"), TARGET)
    assert [release.version for release in releases] == ["10.0", "2.0-rc1", "1.0"]
    assert [
        release.version
        for release in parse_cached_idents(names, Ident.parse("acme/app/1.0"), TARGET)
    ] == ["1.0"]


# --- installing from a depot


@pytest.mark.asyncio
async def test_dependencies_are_installed_first_and_reinstalling_downloads_nothing(
    host: Host,
) -> None:
    host.publish_app()
    report = await host.install("acme/app")
    assert report.new == [BASE, LIB, APP]
    assert report.package.ident == APP
    assert host.installed == {str(BASE), str(LIB), str(APP)}
    before = len(host.simulator.find_requests("/download"))
    second_report = await host.install("acme/app")
    assert (second_report.new, second_report.package.ident) == ([], APP)
    assert len(host.simulator.find_requests("/download")) == before == 3


@pytest.mark.asyncio
async def test_installed_dependency_is_not_downloaded_again(host: Host) -> None:
    host.publish_app()
    await host.install("acme/lib")
    report = await host.install("acme/app")
    assert report.new == [APP]
    # Each of the three packages was downloaded once.
    assert len(host.simulator.find_requests("/download")) == 3


@pytest.mark.asyncio
async def test_dependencies_are_pinned_to_the_releases_used_at_build_time(host: Host) -> None:
    host.publish_app()
    host.publish("acme/lib/9.0")
    await host.install("acme/app")
    assert "acme/lib/9.0/" + RELEASE not in host.installed


@pytest.mark.asyncio
async def test_newest_release_in_the_channel_is_chosen_unless_a_newer_one_is_installed(
    host: Host,
) -> None:
    host.publish("acme/app/1.0")
    host.publish("acme/app/2.0", "next")
    assert (await host.install("acme/app")).package.ident.version == "1.0"
    assert (await host.install("acme/app", channel="next")).package.ident.version == "2.0"
    report = await host.install("acme/app")
    assert (report.package.ident.version, report.choice.source) == ("2.0", ReleaseSource.INSTALLED)
    assert (await host.install("acme/app", ignore_local=True)).package.ident.version == "1.0"


@pytest.mark.asyncio
async def test_a_fully_qualified_ident_needs_no_channel(host: Host) -> None:
    host.publish("acme/app", "unstable")
    report = await host.install(APP)
    assert report.new == [APP]
    assert report.choice.source is ReleaseSource.REQUESTED


@pytest.mark.asyncio
async def test_package_missing_from_a_channel_reports_its_other_channels(host: Host) -> None:
    host.publish("acme/app", "next")
    with raises_error(
        "not_found",
        package="acme/app",
        channels={"next": "acme/app/1.0/20260101000000", "unstable": "acme/app/1.0/20260101000000"},
    ) as caught:
        await host.install("acme/app")
    assert caught.value.next == "stead pkg install acme/app --channel next"
    with pytest.raises(NotFoundError, match="not found in"):
        await host.install("acme/nothing")


@pytest.mark.asyncio
async def test_package_missing_for_a_target_reports_its_other_targets(host: Host) -> None:
    host.publish("acme/app")
    other = next(target for target in Target if target != TARGET)
    async with Depot(host.simulator.url, pace=FAST_SETTINGS) as depot:
        error = await artifacts.build_not_in_channel_error(
            depot, Ident.parse("acme/app"), channel="stable", target=other, command="install"
        )
    assert error.cause == f"is available in {depot.url} for {TARGET}, but not for {other}"
    assert error.next == f"build it: stead pkg build --target {other}"
    with pytest.raises(
        NotFoundError, match=f"is available in .* for {TARGET}, but not for {other}"
    ):
        async with Depot(host.simulator.url, pace=FAST_SETTINGS) as depot:
            await obtain(depot, host.tree, host.keys, APP, target=other)


@pytest.mark.asyncio
async def test_package_with_many_dependencies_is_installed(host: Host) -> None:
    dependencies = tuple(ident(f"acme/d{number:02}") for number in range(12))
    for dependency in dependencies:
        host.publish(str(dependency.family))
    host.publish("acme/app", needs=dependencies)
    report = await host.install("acme/app")
    assert report.new[-1] == APP
    assert len(report.new) == 13


@pytest.mark.asyncio
async def test_missing_dependency_prevents_installation(host: Host) -> None:
    host.publish("base/libc")
    host.publish("acme/app", needs=(LIB, BASE))
    with raises_error("not_found", package="acme/lib/1.0/20260101000000"):
        await host.install("acme/app")
    assert str(APP) not in host.installed


@pytest.mark.asyncio
async def test_retry_after_a_failure_reuses_cached_downloads(host: Host) -> None:
    host.publish_app()
    # Downloading BASE returns 404.
    host.simulator.faults.lost = {str(BASE)}
    with pytest.raises(NotFoundError):
        await host.install("acme/app")
    assert host.installed == set()
    host.simulator.faults.lost = set()
    report = await host.install("acme/app")
    assert report.new == [BASE, LIB, APP]
    assert len([path for path in host.simulator.find_requests("/download") if "/app/" in path]) == 1


@pytest.mark.asyncio
async def test_concurrent_installs_succeed_and_share_downloads(host: Host) -> None:
    host.publish_app()
    first, second = await asyncio.gather(host.install("acme/app"), host.install("acme/app"))
    assert first.package.ident == second.package.ident == APP
    assert len(host.simulator.find_requests("/download")) == 3


# --- keys and trust


@pytest.mark.asyncio
async def test_unknown_key_is_not_fetched_by_default(simulator: Simulator, tmp_path: Path) -> None:
    """The error suggests how to get the key, and the artifact stays cached for the retry."""
    host = Host(tmp_path, simulator)
    host.publish("acme/app")
    simulator.add_key(key_of("acme"))
    with raises_error("key_not_fetched", key="acme-20260101000000") as caught:
        await host.install("acme/app")
    assert "stead origin key download acme" in caught.value.next
    assert "--fetch-keys" not in caught.value.next, "not every command has this option"
    assert simulator.find_requests("/keys") == []
    assert host.installed == set()
    host.keys.store(key_of("acme").public)
    await host.install("acme/app")
    assert len(simulator.find_requests("/download")) == 1


@pytest.mark.asyncio
async def test_trust_on_first_use_reports_fingerprints_and_stores_keys(
    simulator: Simulator, tmp_path: Path
) -> None:
    host = Host(tmp_path, simulator)
    host.publish_app()
    for origin in ("acme", "base"):
        simulator.add_key(key_of(origin))
    await host.install("acme/app", trust_depot_keys=True)
    fingerprints = {
        str(event.key): event.fingerprint for event in host.events_of_type(artifacts.KeyTrusted)
    }
    assert fingerprints == {
        str(key_of(origin).key): key_of(origin).public.fingerprint for origin in ("acme", "base")
    }
    assert {str(entry.key) for entry in host.keys.list()} == set(fingerprints)


@pytest.mark.asyncio
async def test_fetched_key_is_not_stored_if_the_signature_is_invalid(
    simulator: Simulator, tmp_path: Path
) -> None:
    host = Host(tmp_path, simulator)
    host.publish("acme/app")
    # Another seed gives a different key with the same name.
    simulator.add_key(key_of("acme", seed=1))
    with pytest.raises(TrustError):
        await host.install("acme/app", trust_depot_keys=True)
    assert host.keys.list() == []
    assert host.installed == set()


@pytest.mark.asyncio
async def test_fetched_key_with_a_different_name_is_rejected(
    simulator: Simulator, tmp_path: Path
) -> None:
    host = Host(tmp_path, simulator)
    host.publish("acme/app")
    simulator.faults.key_text = key_of("evil").public.text()
    with raises_error("trust", reason="other_key"):
        await host.install("acme/app", trust_depot_keys=True)
    assert host.keys.list() == []


def test_open_artifact_rejects_a_signature_from_another_origin(tmp_path: Path) -> None:
    """The check also applies when no particular package is expected, as before an upload."""
    path = make_package(tmp_path, "acme/app", key=key_of("evil"))
    with raises_error("trust", reason="foreign_origin"):
        open_artifact(path, expected=None, key=key_of("evil").public, target=None)


@pytest.mark.asyncio
async def test_depot_cannot_replace_a_trusted_key(host: Host) -> None:
    evil = key_of("acme", seed=1)
    data = make_package(host.build_dir, "acme/app", key=evil).read_bytes()
    host.simulator.add_bytes(data, APP, (), "stable")
    host.simulator.add_key(evil)
    with pytest.raises(TrustError):
        await host.install("acme/app", trust_depot_keys=True)
    assert host.installed == set()
    assert not host.cache_path(APP).exists()


@pytest.mark.asyncio
async def test_trusted_key_cannot_sign_for_another_origin(host: Host) -> None:
    data = make_package(host.build_dir, "acme/app", key=key_of("base")).read_bytes()
    host.simulator.add_bytes(data, APP, (), "stable")
    with raises_error("trust", reason="foreign_origin"):
        await host.install("acme/app")
    assert host.installed == set()


@pytest.mark.asyncio
@pytest.mark.parametrize("index", [0, 20, 100, 250, -1])
async def test_flipped_bit_is_detected_even_if_the_checksum_matches(host: Host, index: int) -> None:
    """The failed attempt must not prevent a later installation of the intact package."""
    good = make_package(host.build_dir, "acme/app").read_bytes()
    data = bytearray(good)
    data[index] ^= 1
    host.simulator.add_bytes(good, APP, (), "stable")
    host.simulator.substitute(bytes(data))
    with pytest.raises((TrustError, FormatError)):
        await host.install("acme/app", trust_depot_keys=True)
    assert host.installed == set()
    host.simulator.substitute(good)
    assert (await host.install("acme/app")).new == [APP]


@pytest.mark.asyncio
async def test_validly_signed_substitute_package_is_rejected(host: Host) -> None:
    host.simulator.add_bytes(
        make_package(host.build_dir, "acme/lib").read_bytes(), APP, (), "stable"
    )
    with raises_error("trust", reason="other_package"):
        await host.install("acme/app")
    assert host.installed == set()
    assert not host.cache_path(APP).exists()


@pytest.mark.asyncio
async def test_older_release_served_as_a_newer_one_is_rejected(host: Host) -> None:
    """This prevents downgrade attacks."""
    host.simulator.add_bytes(
        make_package(host.build_dir, "acme/app/1.0").read_bytes(),
        ident("acme/app/2.0"),
        (),
        "stable",
    )
    with raises_error("trust", reason="other_package"):
        await host.install("acme/app")
    assert host.installed == set()


@pytest.mark.asyncio
async def test_signature_is_verified_before_decompression(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An unverified payload could be a decompression bomb."""
    import hart.archive.extract

    def read(*_: object, **__: object) -> None:
        raise AssertionError("decompressed before the signature was checked")

    monkeypatch.setattr(hart.archive.extract, "read_metafiles", read)
    payload, out = host.build_dir / "bomb", host.build_dir / "bomb.hart"
    host.build_dir.mkdir(parents=True)
    # The payload starts with the xz magic number, and is signed with an untrusted key.
    payload.write_bytes(b"\xfd7zXZ\0" + bytes(100))
    sign_payload(payload, out, key_of("acme", seed=1))
    host.simulator.add_bytes(out.read_bytes(), APP, (), "stable")
    with pytest.raises(TrustError):
        await host.install("acme/app")


# --- the cache


@pytest.mark.asyncio
@pytest.mark.parametrize("damage", ["flipped", "short", "other"])
async def test_corrupt_cached_file_is_reported_and_downloaded_again(
    host: Host, damage: str
) -> None:
    path = host.publish("acme/app")
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    corrupt_contents = {
        "flipped": bytes(data),
        "short": path.read_bytes()[:-20],
        "other": make_package(host.build_dir, "acme/lib").read_bytes(),
    }
    host.tree.root.artifacts.mkdir(parents=True)
    host.cache_path(APP).write_bytes(corrupt_contents[damage])
    report = await host.install("acme/app")
    assert report.new == [APP]
    assert [event.path for event in host.events_of_type(artifacts.CacheDropped)] == [
        host.cache_path(APP)
    ]
    assert host.cache_path(APP).read_bytes() == path.read_bytes()


@pytest.mark.asyncio
async def test_valid_cached_file_is_not_downloaded(host: Host) -> None:
    path = host.publish("acme/app")
    host.tree.root.artifacts.mkdir(parents=True)
    host.cache_path(APP).write_bytes(path.read_bytes())
    await host.install("acme/app")
    assert host.simulator.find_requests("/download") == []


@pytest.mark.asyncio
async def test_offline_install_chooses_the_newest_cached_or_installed_release(host: Host) -> None:
    """Corrupt files and packages with similar names are skipped but not deleted."""
    host.tree.root.artifacts.mkdir(parents=True)
    for name in ("acme/app/1.0", "acme/app/2.0", "base/libc"):
        dependencies = () if name == "base/libc" else (BASE,)
        host.cache_path(ident(name)).write_bytes(
            make_package(host.build_dir, name, needs=dependencies).read_bytes()
        )
    host.cache_path(ident("acme/app/3.0")).write_bytes(b"rubbish")
    host.cache_path(ident("acme/app-x/9.0")).write_bytes(
        make_package(host.build_dir, "acme/app-x/9.0").read_bytes()
    )
    report = await host.install("acme/app", offline=True)
    assert report.new == [BASE, ident("acme/app/2.0")]
    assert report.choice.source is ReleaseSource.CACHE
    assert host.cache_path(ident("acme/app/3.0")).exists()
    second_report = await host.install("acme/app", offline=True)
    assert (second_report.new, second_report.choice.source) == ([], ReleaseSource.INSTALLED)
    with raises_error("not_found", package="acme/other"):
        await host.install("acme/other", offline=True)
    assert host.simulator.requests == []


# --- files


@pytest.mark.asyncio
async def test_local_file_is_installed_with_dependencies_from_the_depot(host: Host) -> None:
    host.publish("base/libc")
    host.publish("acme/lib", needs=(BASE,))
    path = make_package(host.build_dir, "acme/app", needs=(LIB, BASE), file_name="renamed.hart")
    report = await host.install_file(path)
    assert report.new == [BASE, LIB, APP]
    assert report.choice.source is ReleaseSource.FILE
    assert (await host.install_file(path)).new == []


@pytest.mark.asyncio
async def test_a_file_signed_by_another_origin_is_refused(host: Host) -> None:
    with raises_error("trust", reason="foreign_origin"):
        await host.install_file(make_package(host.build_dir, "acme/app", key=key_of("base")))
    assert host.installed == set()


@pytest.mark.asyncio
@pytest.mark.parametrize("content", [b"", b"hello", b"HART-1\n", bytes(1000)])
async def test_file_that_is_not_an_artifact_raises_input_error(
    host: Host, tmp_path: Path, content: bytes
) -> None:
    path = tmp_path / "x.hart"
    path.write_bytes(content)
    with pytest.raises(InputError):
        await host.install_file(path)


# --- failures


@pytest.mark.slow
@pytest.mark.asyncio
async def test_unreachable_depot_leaves_installed_packages_unchanged(host: Host) -> None:
    host.publish_app()
    await host.install("acme/app")
    # No attempt gets a response.
    host.simulator.faults.hang_times = 9
    host.settings = replace(FAST_SETTINGS, read_s=0.3)
    with pytest.raises(UnavailableError):
        await host.install("acme/app")
    assert host.installed == {str(BASE), str(LIB), str(APP)}


@pytest.mark.asyncio
async def test_install_resumes_an_interrupted_download(host: Host) -> None:
    host.publish_app()
    # Abort one download after 80 bytes.
    host.simulator.faults.cut_at, host.simulator.faults.cut_times = 80, 1
    assert (await host.install("acme/app")).new == [BASE, LIB, APP]
    assert [header for header in host.simulator.list_download_ranges() if header] == ["bytes=80-"]


@pytest.mark.asyncio
async def test_full_disk_raises_storage_error_and_leaves_no_partial_file(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    import errno

    host.publish("acme/app")

    def raise_enospc(*_: object) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr("depot.client.part_file.os.write", raise_enospc)
    with pytest.raises(StorageError, match="no space left"):
        await host.install("acme/app")
    assert list(host.tree.root.artifacts.iterdir()) == []
    assert host.installed == set()


@pytest.mark.asyncio
async def test_circular_dependency_installs_nothing(host: Host) -> None:
    host.publish("acme/lib", needs=(APP,))
    host.publish("acme/app", needs=(LIB,))
    with raises_error("format", thing="the packages to install"):
        await host.install("acme/app")
    assert host.installed == set()


@pytest.mark.asyncio
async def test_number_of_transitive_dependencies_is_limited(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(artifacts, "CLOSURE_MAX", 5)
    for number in range(8):
        host.publish(f"acme/p{number}", needs=(ident(f"acme/p{number + 1}"),))
    with raises_error("limit", thing="package acme/p0/1.0/20260101000000"):
        await host.install("acme/p0")
    assert host.installed == set()


@pytest.mark.asyncio
async def test_a_missing_key_is_reported_before_a_large_download(
    simulator: Simulator, tmp_path: Path
) -> None:
    host = Host(tmp_path, simulator)
    host.publish("acme/app")
    # The depot reports a size at which the client checks the key first.
    simulator.faults.size = KEY_PRECHECK_MIN_SIZE
    with raises_error("key_not_fetched", key="acme-20260101000000") as caught:
        await host.install("acme/app")
    assert "stead origin key download acme" in caught.value.next
    assert host.events_of_type(artifacts.Downloading) == []
