"""Tests for the final build step, which turns the installed files into an artifact.

It must never write through a symlink to a location outside the build.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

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
from steadlib.errors import BuildError, ConflictError, FormatError, StorageError
from tests.support.builder.workshop import Workshop
from tests.support.disks import small_disk
from tests.support.errors import raises_error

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
    """Return a directory outside the build that must not be modified."""
    path = tmp_path / "canary"
    path.mkdir()
    (path / "run").write_text("precious")
    return path


def is_untouched(canary: Path) -> bool:
    return [path.name for path in canary.iterdir()] == ["run"] and (
        canary / "run"
    ).read_text() == "precious"


@pytest.mark.parametrize(
    "link_path", ['"$out"', '"$(dirname "$out")"', '"$out/hooks"', '"$out/config"']
)
def test_symlinked_output_directory_is_rejected(
    workshop: Workshop, canary: Path, link_path: str
) -> None:
    install = f'mkdir -p "$out"; rm -rf {link_path}; ln -s {canary} {link_path}'
    with pytest.raises(BuildError, match="link"):
        workshop.build(workshop.plan(PLAN.format(install=install), config__a="x"))
    assert is_untouched(canary)
    assert workshop.leftovers() == []


def test_symlink_at_a_hook_path_is_replaced_without_following_it(
    workshop: Workshop, canary: Path
) -> None:
    install = f'mkdir -p "$out/hooks"; ln -s {canary}/run "$out/hooks/run"'
    package = workshop.install(workshop.build(workshop.plan(PLAN.format(install=install))))
    assert "sleep 1" in (package.path / "hooks/run").read_text()
    assert is_untouched(canary)


@pytest.mark.parametrize("link_path", ['"$pkg_prefix"', '"$out"', '"$(dirname "$out")"'])
@pytest.mark.parametrize("sandbox", [True, False])
def test_a_plan_sh_cannot_make_its_prefix_a_link(
    workshop: Workshop, canary: Path, link_path: str, sandbox: bool
) -> None:
    """Otherwise unrelated files would be moved into the package."""
    install = f'mkdir -p "$(dirname {link_path})"; rm -rf {link_path}; ln -s {canary} {link_path}'
    if "dirname" in link_path:
        install += "; mkdir -p $out"
    plan = workshop.plan(PLAN_SH.format(install=install), file="plan.sh")
    with pytest.raises(BuildError, match=r"link|no directory|code 1"):
        workshop.build(plan, sandbox=sandbox)
    assert (canary / "run").read_text() == "precious"
    assert not (canary / "IDENT").exists()
    assert workshop.leftovers() == []


def test_symlink_left_at_the_prefix_is_removed(workshop: Workshop, canary: Path) -> None:
    """A symlink to another package would make the failed build look installed."""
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


def test_directory_at_a_hook_path_is_rejected(workshop: Workshop) -> None:
    with raises_error("build", thing="hooks/run in the package"):
        workshop.build(workshop.plan(PLAN.format(install='mkdir -p "$out/hooks/run"')))


def test_restrictive_file_modes_are_normalized(workshop: Workshop) -> None:
    """Unreadable files could only break the build of a user other than root."""
    install = (
        'mkdir -p "$out/lib/deep"; echo x >"$out/lib/deep/x"; chmod 0 "$out/lib/deep/x" '
        '"$out/lib/deep"; chmod 0500 "$out"'
    )
    plan = workshop.plan(PLAN.format(install=install))
    package = workshop.install(workshop.build(plan))
    assert (package.path / "lib/deep/x").stat().st_mode & 0o777 == 0o644
    assert (package.path / "lib/deep").stat().st_mode & 0o777 == 0o755


def test_the_directories_of_plan_files_do_not_depend_on_the_umask(tmp_path: Path) -> None:
    """Otherwise, the build warns about modes that the plan's author cannot change."""
    previous_umask = os.umask(0o077)
    try:
        assemble.write_files(tmp_path, {"config/sites/default": b""})
    finally:
        os.umask(previous_umask)
    modes = [(tmp_path / name).stat().st_mode & 0o777 for name in ("config", "config/sites")]
    assert modes == [0o755, 0o755]


def test_make_accessible_grants_owner_access_without_following_symlinks(tmp_path: Path) -> None:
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


def test_bytecode_cleanup_removes_only_emptied_pycache_directories(tmp_path: Path) -> None:
    """A service may rely on its other directories, even if they are empty."""
    for name in ("plugins/a.pyc", "lib/__pycache__/a.pyc", "kept/__pycache__/a.pyc"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_bytes(bytes(16))
    (tmp_path / "kept/__pycache__/data").touch()
    remove_build_leftovers(tmp_path, print)
    assert {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*")} == {
        "plugins", "lib", "kept", "kept/__pycache__", "kept/__pycache__/data"
    }  # fmt: skip


def test_only_the_result_of_node_gyp_is_packaged(tmp_path: Path) -> None:
    """The intermediate files are large and contain build paths."""
    module, other = tmp_path / "node_modules/bcrypt", tmp_path / "src"
    kept = {
        "build/Release/bcrypt.node",
        "build/Release/helper",
        "build/index.js",
        "lib/bcrypt.node",
        "Makefile",
    }
    removed = {
        "build/Release/obj.target/bcrypt/a.o",
        "build/Release/sqlite.a",
        "build/Release/.deps/a.d",
        "build/deps/a.target.mk",
    }
    removed |= {
        "build/binding.Makefile",
        "build/config.gypi",
        "build-tmp-napi-v3/binding.Makefile",
        "build-tmp-napi-v3/Release/bcrypt.node",
    }
    for path in [*(module / name for name in kept | removed), other / "Makefile", other / "a.o"]:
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
    # Files outside node_modules are kept.
    assert len(list(other.iterdir())) == 2


def test_gems_are_packaged_without_their_object_files(tmp_path: Path) -> None:
    """RubyGems leaves object files next to the sources."""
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


def test_generated_default_toml_is_validated(workshop: Workshop) -> None:
    # The first file is invalid UTF-8, and the second is invalid TOML.
    for number, content in enumerate(("\\\\377", "a =")):
        with pytest.raises((BuildError, FormatError), match=r"default\.toml"):
            workshop.build(
                workshop.plan(
                    PLAN.format(install=f'printf "{content}" >"$out/default.toml"'),
                    name=f"plan{number}",
                )
            )
    # This plan overwrites default.toml, so that the exposed port is no longer defined.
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


def test_package_over_the_install_limits_is_rejected_before_packing(
    workshop: Workshop, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Packing can take minutes. Hard links count only once toward the size."""

    def fail_if_called(*_: object, **__: object) -> str:
        raise AssertionError("it was packed")

    monkeypatch.setattr("builder.steps.assemble.write_package", fail_if_called)
    # A 9 GiB file exceeds the default size limit.
    with raises_error("limit", reason="too_large"):
        workshop.build(
            workshop.plan(PLAN.format(install='mkdir -p "$out"; truncate -s 9G "$out/zeros"'))
        )
    # Two hard links to a 60 KiB file fit within 100 kB, so the build proceeds to packing.
    monkeypatch.setattr("builder.steps.assemble.INSTALL_LIMITS", ArchiveCaps(output=100_000))
    with pytest.raises(AssertionError, match="packed"):
        workshop.build(
            workshop.plan(
                PLAN.format(
                    install='mkdir -p "$out"; truncate -s 60K "$out/a"; ln "$out/a" "$out/b"'
                )
            )
        )
    # The number of files is limited too.
    monkeypatch.setattr("builder.steps.assemble.INSTALL_LIMITS", ArchiveCaps(members=20))
    with raises_error("limit", reason="too_many_files"):
        workshop.build(
            workshop.plan(PLAN.format(install='mkdir -p "$out/a"; touch "$out/a/"{1..20}'))
        )


def test_symlink_to_own_service_directory_keeps_the_package_relocatable(workshop: Workshop) -> None:
    """The installer retargets such a symlink."""
    install = 'mkdir -p "$out"; ln -s "$pkg_svc_var_path/log" "$out/log"'
    built = workshop.build(workshop.plan(PLAN.format(install=install)))
    assert built.artifact.relocatable
    assert (workshop.install(built).path / "log").readlink() == workshop.root.service(
        "tiny"
    ) / "var" / "log"


def test_changed_file_mode_is_reported(
    workshop: Workshop, capfd: pytest.CaptureFixture[str]
) -> None:
    install = 'mkdir -p "$out"; echo x >"$out/secret"; chmod 0600 "$out/secret"'
    build(workshop.plan(PLAN.format(install=install)), workshop.options, Reporter())
    assert "secret 0600 → 0644" in capfd.readouterr().err


@pytest.mark.slow
@pytest.mark.parametrize("formats", [(PackageFormat.STEAD,), tuple(PackageFormat)])
def test_checksums_match_the_finished_artifacts(
    workshop: Workshop, formats: tuple[PackageFormat, ...]
) -> None:
    """The checksums of a large artifact are computed while it is written."""
    plan = workshop.plan(PLAN.format(install='head -c 4300000 /dev/urandom >"$out/data"'))
    built = workshop.build(plan, formats=formats)
    assert len(built.artifact.extra_artifacts) == len(formats) - 1
    for artifact in (built.artifact, *built.artifact.extra_artifacts):
        data = artifact.result.read_bytes()
        assert (artifact.sha256, artifact.blake2b) == (
            hashlib.sha256(data).hexdigest(),
            hashlib.blake2b(data, digest_size=32).hexdigest(),
        )
    assert InstalledTree(workshop.root).verify(workshop.install(built), workshop.keys.public) == []


@pytest.mark.slow
def test_build_tree_is_kept_only_if_it_conflicts_with_a_cached_release(
    workshop: Workshop,
) -> None:
    """The tree is normally removed during signing.

    If the release is already cached, removal waits until the build has finished.
    """
    plan = PLAN_SH.format(install='echo hello > "$pkg_prefix/text"')
    for _ in range(2):
        built = workshop.build(workshop.plan(plan, name="sh", file="plan.sh"), sandbox=False)
        assert not workshop.root.package(built.ident).exists()
        assert not list((workshop.root.path / "cache" / "build").rglob("text"))
    # Different content under the same release is a conflict, and its files are kept.
    with pytest.raises(ConflictError, match="releases are immutable"):
        workshop.build(workshop.plan(PLAN.format(install='echo other > "$out/text"')))
    assert [
        path.read_text() for path in (workshop.root.path / "cache" / "build").rglob("text")
    ] == ["other\n"]


@pytest.mark.slow
def test_copy_to_a_full_disk_leaves_no_partial_file(tmp_path: Path) -> None:
    (large := tmp_path / "large.hart").write_bytes(bytes(300_000))
    with small_disk(tmp_path / "disk", "128k") as disk:
        for copy in (
            lambda: link_into_results(large, disk / "results"),
            lambda: SourceCache(disk / "src").add(large, "large"),
        ):
            with pytest.raises(StorageError, match="no space left"):
                copy()
            assert [path for path in disk.rglob("*") if path.is_file()] == []


@pytest.mark.parametrize("can_hard_link", [True, False], ids=["one file system", "two"])
def test_concurrent_builds_can_publish_the_same_result(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, can_hard_link: bool
) -> None:
    """A second build publishes the artifact just after the first has linked or copied it."""
    (artifact := tmp_path / "same.hart").write_bytes(b"whole")
    results, link, copy, others = (
        tmp_path / "results",
        os.link,
        assemble.copy_file,
        [link_into_results],
    )

    def put_then_run_other_build(put, source: Path, target: Path) -> None:
        if put is link and not can_hard_link:
            raise OSError(errno.EXDEV, "another file system")
        put(source, target)
        if others:
            others.pop()(artifact, results)

    monkeypatch.setattr(os, "link", partial(put_then_run_other_build, link))
    monkeypatch.setattr(assemble, "copy_file", partial(put_then_run_other_build, copy))
    link_into_results(artifact, results)
    assert {path.name: path.read_bytes() for path in results.iterdir()} == {"same.hart": b"whole"}
