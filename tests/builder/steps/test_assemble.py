"""What the last step may touch: the tree of this build, and nothing that a link in it leads to."""

from __future__ import annotations

import errno
import hashlib
import os
from functools import partial
from pathlib import Path

import pytest

from builder.build import build
from builder.execution.reporter import Reporter
from builder.source.cache import SourceCache
from builder.steps import assemble
from builder.steps.assemble import link_into_results, make_accessible, remove_build_leftovers
from hart.archive.members import ArchiveCaps
from hart.archive.package_format import PackageFormat
from hart.installed.tree import InstalledTree
from steadlib.errors import BuildError, ConflictError, FormatError, LimitError, StorageError
from tests.support.builder.workshop import Workshop
from tests.support.disks import small_disk

PLAN = """
    [package]
    name = "tiny"
    version = "1.0"
    [steps]
    install = '''
    {install}
    '''
    [service]
    run = "sleep 1"
"""
PLAN_SH = """
    pkg_name=tiny
    pkg_version=1.0
    do_build() {{ return 0; }}
    do_install() {{
      {install}
    }}
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


@pytest.fixture
def canary(tmp_path: Path) -> Path:
    """A directory of somebody else's."""
    place = tmp_path / "canary"
    place.mkdir()
    (place / "run").write_text("precious")
    return place


def untouched(canary: Path) -> bool:
    return [path.name for path in canary.iterdir()] == ["run"] and (
        canary / "run"
    ).read_text() == "precious"


@pytest.mark.parametrize("at", ['"$out"', '"$(dirname "$out")"', '"$out/hooks"', '"$out/config"'])
def test_nothing_is_written_through_a_link_that_a_step_left(
    workshop: Workshop, canary: Path, at: str
) -> None:
    """Not where the package should be, not above it, not where the plan's files go: such a tree is
    refused, what it leads to stays.
    """
    install = f'mkdir -p "$out"; rm -rf {at}; ln -s {canary} {at}'
    with pytest.raises(BuildError, match="link"):
        workshop.build(workshop.plan(PLAN.format(install=install), config__a="x"))
    assert untouched(canary)
    assert workshop.leftovers() == []


def test_a_link_in_place_of_a_file_of_the_plan_is_replaced(
    workshop: Workshop, canary: Path
) -> None:
    """The hook is the plan's, and what the link led to stays."""
    install = f'mkdir -p "$out/hooks"; ln -s {canary}/run "$out/hooks/run"'
    package = workshop.install(workshop.build(workshop.plan(PLAN.format(install=install))))
    assert "sleep 1" in (package.path / "hooks/run").read_text()
    assert untouched(canary)


@pytest.mark.parametrize("at", ['"$pkg_prefix"', '"$out"', '"$(dirname "$out")"'])
def test_a_plan_sh_cannot_make_its_prefix_a_link(workshop: Workshop, canary: Path, at: str) -> None:
    """Neither the prefix nor the staging directory may lead to files of others, which would be
    moved into the package.
    """
    install = f'mkdir -p "$(dirname {at})"; rm -rf {at}; ln -s {canary} {at}'
    if "dirname" in at:
        install += "; mkdir -p $out"
    with pytest.raises(BuildError, match=r"link|no directory|exit code 1"):
        workshop.build(workshop.plan(PLAN_SH.format(install=install), file="plan.sh"))
    assert (canary / "run").read_text() == "precious"
    assert not (canary / "IDENT").exists()
    assert workshop.leftovers() == []


def test_a_link_that_a_plan_sh_left_at_its_prefix_never_looks_installed(
    workshop: Workshop, canary: Path
) -> None:
    """Also when it leads to a package: the link goes, what it led to stays."""
    (canary / "IDENT").write_text("acme/other/1/20260101000000")
    with pytest.raises(BuildError):
        workshop.build(
            workshop.plan(
                PLAN_SH.format(install=f'rm -rf "$pkg_prefix"; ln -s {canary} "$pkg_prefix"'),
                file="plan.sh",
            )
        )
    assert sorted(path.name for path in canary.iterdir()) == ["IDENT", "run"]
    assert not list(workshop.root.pkgs.rglob("*/IDENT"))
    assert not [path for path in workshop.root.pkgs.rglob("*") if path.is_symlink()]


def test_a_directory_in_place_of_a_file_of_the_plan_is_refused(workshop: Workshop) -> None:
    """With the name that is meant."""
    with pytest.raises(BuildError, match="hooks/run in the package: is a directory"):
        workshop.build(workshop.plan(PLAN.format(install='mkdir -p "$out/hooks/run"')))


def test_modes_that_the_steps_left_do_not_stand_in_the_way(workshop: Workshop) -> None:
    """Read-only directories, and what even we may not read: the package has modes of its own. (Root
    would not notice.)
    """
    install = (
        'mkdir -p "$out/lib/deep"; echo x >"$out/lib/deep/x"; chmod 0 "$out/lib/deep/x" '
        '"$out/lib/deep"; chmod 0500 "$out"'
    )
    plan = workshop.plan(PLAN.format(install=install))
    package = workshop.install(workshop.build(plan))
    assert (package.path / "lib/deep/x").stat().st_mode & 0o777 == 0o644
    assert (package.path / "lib/deep").stat().st_mode & 0o777 == 0o755


def test_open_up_lets_the_owner_in_and_follows_no_link(tmp_path: Path) -> None:
    """Below the tree only."""
    outside = tmp_path / "outside"
    outside.touch(mode=0o000)
    tree = tmp_path / "tree"
    (tree / "a").mkdir(parents=True)
    (tree / "a/x").touch(mode=0o000)
    (tree / "a/link").symlink_to(outside)
    (tree / "a").chmod(0o000)
    make_accessible(tree)
    assert [path.stat().st_mode & 0o700 for path in (tree / "a", tree / "a/x", outside)] == [
        0o700,
        0o400,
        0,
    ]


def test_only_bytecode_directories_go_with_their_bytecode(tmp_path: Path) -> None:
    """A service may look for its other directories."""
    for name in ("plugins/a.pyc", "lib/__pycache__/a.pyc", "kept/__pycache__/a.pyc"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_bytes(bytes(16))
    (tmp_path / "kept/__pycache__/data").touch()
    remove_build_leftovers(tmp_path, print)
    assert {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*")} == {
        "plugins", "lib", "kept", "kept/__pycache__", "kept/__pycache__/data"
    }  # fmt: skip


def test_only_the_result_of_node_gyp_is_packaged(tmp_path: Path) -> None:
    """Its other files are large, and name the directories of the build."""
    module, other = tmp_path / "node_modules/bcrypt", tmp_path / "src"
    kept = {
        "build/Release/bcrypt.node",
        "build/Release/helper",
        "build/index.js",
        "lib/bcrypt.node",
        "Makefile",
    }
    left = {
        "build/Release/obj.target/bcrypt/a.o",
        "build/Release/sqlite.a",
        "build/Release/.deps/a.d",
        "build/deps/a.target.mk",
    }
    left |= {
        "build/binding.Makefile",
        "build/config.gypi",
        "build-tmp-napi-v3/binding.Makefile",
        "build-tmp-napi-v3/Release/bcrypt.node",
    }
    for path in [*(module / name for name in kept | left), other / "Makefile", other / "a.o"]:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    (module / "node-addon-api").mkdir()
    (module / "node-addon-api/nothing.target.mk").write_text(
        "# This file is generated by gyp; do not edit.\n"
    )
    remove_build_leftovers(tmp_path, print)
    assert {str(path.relative_to(module)) for path in module.rglob("*") if path.is_file()} == kept
    assert not (module / "build/deps").exists()
    assert not (module / "node-addon-api").exists()
    assert len(list(other.iterdir())) == 2


def test_gems_are_packaged_without_their_object_files(tmp_path: Path) -> None:
    """RubyGems leaves them beside the sources."""
    kept = {
        "gems/a-1.0/lib/a.so",
        "gems/a-1.0/ext/a/a.c",
        "extensions/x/3.1.0/a-1.0/a.so",
        "gems/b-1.0/ext/Makefile",
    }
    for path in kept | {
        "gems/a-1.0/ext/a/a.o",
        "gems/a-1.0/ext/a/Makefile",
        "extensions/x/3.1.0/a-1.0/gem_make.out",
    }:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).touch()
    remove_build_leftovers(tmp_path, print)
    assert {
        str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()
    } == kept


def test_a_default_toml_that_the_steps_wrote_is_judged_too(workshop: Workshop) -> None:
    """Not UTF-8, not TOML, or a port that is none: a refusal, and no fault of ours."""
    for number, content in enumerate(("\\\\377", "a =")):
        with pytest.raises((BuildError, FormatError), match=r"default\.toml"):
            workshop.build(
                workshop.plan(
                    PLAN.format(install=f'printf "{content}" >"$out/default.toml"'),
                    name=f"plan{number}",
                )
            )
    plan = """
        pkg_name=tiny
        pkg_version=1.0
        pkg_exports=([port]=http.port)
        pkg_exposes=(port)
        do_build() { return 0; }
        do_install() { return 0; }
        do_build_config() { do_default_build_config; echo 'x = 1' >"$pkg_prefix/default.toml"; }
    """
    with pytest.raises(BuildError, match="must be a port"):
        workshop.build(
            workshop.plan(plan, name="sh", file="plan.sh", default_dot_toml="[http]\nport = 80\n")
        )
    assert workshop.leftovers() == []


def test_what_no_reader_would_unpack_is_refused_before_it_is_packed(
    workshop: Workshop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Packing takes minutes. Names of one file count once; the caps are those of the installer."""

    def packed(*_: object, **__: object) -> str:
        raise AssertionError("it was packed")

    monkeypatch.setattr("builder.steps.assemble.write_package", packed)
    with pytest.raises(LimitError, match="9663676416 bytes"):
        workshop.build(
            workshop.plan(PLAN.format(install='mkdir -p "$out"; truncate -s 9G "$out/zeros"'))
        )
    monkeypatch.setattr("builder.steps.assemble.INSTALL_LIMITS", ArchiveCaps(output=100_000))
    with pytest.raises(AssertionError, match="packed"):
        workshop.build(
            workshop.plan(
                PLAN.format(
                    install='mkdir -p "$out"; truncate -s 60K "$out/a"; ln "$out/a" "$out/b"'
                )
            )
        )
    monkeypatch.setattr("builder.steps.assemble.INSTALL_LIMITS", ArchiveCaps(members=20))
    with pytest.raises(LimitError, match="more than 20 files and directories"):
        workshop.build(
            workshop.plan(PLAN.format(install='mkdir -p "$out/a"; touch "$out/a/"{1..20}'))
        )


def test_a_link_to_the_own_service_does_not_bind_a_package_to_its_root(workshop: Workshop) -> None:
    """It is moved with the package; one to any other place would lead nowhere elsewhere."""
    install = 'mkdir -p "$out"; ln -s "$pkg_svc_var_path/log" "$out/log"'
    built = workshop.build(workshop.plan(PLAN.format(install=install)))
    assert built.artifact.relocatable
    assert (workshop.install(built).path / "log").readlink() == workshop.root.service(
        "tiny"
    ) / "var" / "log"


def test_a_mode_that_a_package_does_not_keep_is_told_by_the_build(
    workshop: Workshop, capfd: pytest.CaptureFixture[str]
) -> None:
    install = 'mkdir -p "$out"; echo x >"$out/secret"; chmod 0600 "$out/secret"'
    build(workshop.plan(PLAN.format(install=install)), workshop.options, Reporter())
    assert "secret 0600 → 0644" in capfd.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("formats", [(PackageFormat.STEAD,), tuple(PackageFormat)])
def test_the_checksums_are_those_of_the_finished_files(
    workshop: Workshop, formats: tuple[PackageFormat, ...]
) -> None:
    """Those of a large artifact are computed while it is written."""
    plan = workshop.plan(PLAN.format(install='head -c 4300000 /dev/urandom >"$out/data"'))
    built = workshop.build(plan, formats=formats)
    assert len(built.artifact.extra_artifacts) == len(formats) - 1
    for each in (built.artifact, *built.artifact.extra_artifacts):
        data = each.result.read_bytes()
        assert (each.sha256, each.blake2b) == (
            hashlib.sha256(data).hexdigest(),
            hashlib.blake2b(data, digest_size=32).hexdigest(),
        )
    assert InstalledTree(workshop.root).verify(workshop.install(built), workshop.keys.public) == []


@pytest.mark.slow
def test_the_tree_stays_only_if_it_differs_from_the_same_release_in_the_cache(
    workshop: Workshop,
) -> None:
    """It is removed while the package is signed. If the cache has the release, that waits for the
    end of the build.
    """
    plan = PLAN_SH.format(install='echo hello > "$pkg_prefix/text"')
    for _ in range(2):
        built = workshop.build(workshop.plan(plan, name="sh", file="plan.sh"), sandbox=False)
        assert not workshop.root.package(built.ident).exists()
        assert not list((workshop.root.path / "cache" / "build").rglob("text"))
    with pytest.raises(ConflictError, match="releases are immutable"):
        workshop.build(workshop.plan(PLAN.format(install='echo other > "$out/text"')))
    assert [
        path.read_text() for path in (workshop.root.path / "cache" / "build").rglob("text")
    ] == ["other\n"]


@pytest.mark.slow
def test_a_copy_to_a_full_disk_leaves_no_part(tmp_path: Path) -> None:
    (large := tmp_path / "large.hart").write_bytes(bytes(300_000))
    with small_disk(tmp_path / "disk", "128k") as disk:
        for copy in (
            lambda: link_into_results(large, disk / "results"),
            lambda: SourceCache(disk / "src").add(large, "large"),
        ):
            with pytest.raises(StorageError, match="no space left"):
                copy()
            assert [path for path in disk.rglob("*") if path.is_file()] == []


@pytest.mark.parametrize("linked", [True, False], ids=["one file system", "two"])
def test_two_builds_deliver_the_same_artifact_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, linked: bool
) -> None:
    (artifact := tmp_path / "same.hart").write_bytes(b"whole")
    results, link, copy, others = (
        tmp_path / "results",
        os.link,
        assemble.copy_file,
        [link_into_results],
    )

    def then_the_other(put, source: Path, target: Path) -> None:
        if put is link and not linked:
            raise OSError(errno.EXDEV, "another file system")
        put(source, target)
        if others:
            others.pop()(artifact, results)

    monkeypatch.setattr(os, "link", partial(then_the_other, link))
    monkeypatch.setattr(assemble, "copy_file", partial(then_the_other, copy))
    link_into_results(artifact, results)
    assert {path.name: path.read_bytes() for path in results.iterdir()} == {"same.hart": b"whole"}
