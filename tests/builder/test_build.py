"""Tests for complete builds from plan.toml with real tools.

A `Workshop` builds and installs packages in a temporary Stead root directory.

An error's `thing` is its subject, and `next` is its suggested next step.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.build import choose_release
from hart.archive.package_format import PackageFormat
from hart.artifact import checksum
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.errors import BuildError, NotFoundError, PlanError, TrustError, UsageError
from tests.support.builder.sample_projects import write_c_project
from tests.support.builder.workshop import RELEASE, Workshop
from tests.support.errors import raises_error

TINY = """
    [package]
    name = "tiny"
    version = "1.0"
    [steps]
    install = 'mkdir -p "$out/share"; echo hello >"$out/share/x"'
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def write_c_plan(workshop: Workshop, name: str = "plan") -> Path:
    archive, sha256 = write_c_project(workshop.base / f"{name}-source")
    plan_dir = workshop.plan(
        f"""
        [package]
        name = "hello"
        version = "1.0"
        license = ["MIT"]
        [[source]]
        file = "hello-1.0.tar.gz"
        sha256 = "{sha256}"
        [steps]
        build = 'make -j"$jobs"'
        check = './hello | grep "hello from C"'
        install = 'make install DESTDIR="$destdir" PREFIX="$prefix"'
        """,
        name=name,
    )
    shutil.copy(archive, plan_dir)
    return plan_dir


@pytest.mark.slow
def test_a_c_program_becomes_a_signed_package_that_runs(workshop: Workshop) -> None:
    built = workshop.build(write_c_plan(workshop))
    assert str(built.ident) == f"acme/hello/1.0/{RELEASE}"
    files = workshop.metafiles(built)
    assert files["PATH"].decode().strip() == f"/hab/pkgs/acme/hello/1.0/{RELEASE}/bin"
    assert files["RELOCATABLE"].strip() == b"yes"
    assert "BUILD_ROOT" not in files
    assert files["TEMPLATES"].strip() == b"strict"
    assert b"## Plan Source" in files["MANIFEST"]
    package = workshop.install(built)
    assert InstalledTree(workshop.root).verify(package, workshop.keys.public) == []
    environ = InstalledTree(workshop.root).environment(package, {})
    result = subprocess.run(["hello"], env=environ, capture_output=True, text=True, check=True)
    assert result.stdout == "hello from C\n"


@pytest.mark.slow
def test_build_is_reproducible_across_directories_and_times(tmp_path: Path) -> None:
    first = Workshop(tmp_path)
    plan_dir = write_c_plan(first)
    digests = []
    for number, name in enumerate(("plan", "elsewhere/deep/plan")):
        if number:
            shutil.copytree(plan_dir, tmp_path / name)
            shutil.rmtree(first.root.artifacts)
        built = first.build(
            tmp_path / name, now_s=1e9 * (number + 1), results=tmp_path / f"results{number}"
        )
        digests.append(hashlib.sha256(built.path.read_bytes()).hexdigest())
    assert digests[0] == digests[1]


@pytest.mark.slow
def test_a_failing_step_keeps_its_log_and_leaves_no_artifact(workshop: Workshop) -> None:
    """Steps run with `pipefail`, so `false | cat` fails the build."""
    plan_dir = workshop.plan("""
        [package]
        name = "tiny"
        version = "1.0"
        [steps]
        build = '''
        seq 1 100
        false | cat
        echo not reached
        '''
        install = "true"
    """)
    with pytest.raises(BuildError) as caught:
        workshop.build(plan_dir)
    assert caught.value.thing == "step build of acme/tiny"
    log = Path(str(caught.value.data["log"]))
    assert log.name == "01-build.log"
    assert log.read_text().splitlines() == [str(number) for number in range(1, 101)]
    # The error includes the last 20 lines of the log.
    assert caught.value.data["tail"] == [str(number) for number in range(81, 101)]
    assert workshop.leftovers() == []


@pytest.mark.slow
def test_steps_do_not_see_the_callers_secrets(workshop: Workshop) -> None:
    plan_dir = workshop.plan("""
        [package]
        name = "tiny"
        version = "1.0"
        [steps]
        install = 'mkdir -p "$out"; env | sort >"$out/env"; ls -A "$HOME" >"$out/home"'
    """)
    secret = {
        "STEAD_TOKEN": "canary",
        "HAB_AUTH_TOKEN": "canary",
        "AWS_SECRET_ACCESS_KEY": "canary",
        "HOME": "/canary",
    }
    package = workshop.install(
        workshop.build(plan_dir, environ=dict(workshop.options.environ) | secret)
    )
    assert "canary" not in (package.path / "env").read_text()
    assert str(workshop.keys.path) not in (package.path / "env").read_text()
    assert (package.path / "home").read_text() == ""


@pytest.mark.slow
def test_symlink_to_the_prefix_makes_a_package_non_relocatable(workshop: Workshop) -> None:
    plan_dir = workshop.plan("""
        [package]
        name = "tiny"
        version = "1.0"
        [steps]
        install = 'mkdir -p "$out/share"; ln -s "$prefix/share" "$out/here"'
    """)
    built = workshop.build(plan_dir)
    assert not built.artifact.relocatable
    assert "RELOCATABLE" not in workshop.metafiles(built)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("install", "message"),
    [
        ('mkdir -p "$prefix"; touch "$prefix/x"', "directly"),
        ('mkdir -p "$destdir/etc"; touch "$destdir/etc/x"', "outside the prefix: /etc"),
        ('mkdir -p "$out"; touch "$out/IDENT"', "reserved for a metafile"),
    ],
)
def test_files_in_the_wrong_place_are_refused(
    workshop: Workshop, install: str, message: str
) -> None:
    """Files written to the real prefix are removed, because they would look installed."""
    plan_dir = workshop.plan(
        f"[package]\nname = 'tiny'\nversion = '1.0'\n[steps]\ninstall = '''{install}'''\n"
    )
    with pytest.raises(BuildError, match=message):
        workshop.build(plan_dir)
    assert workshop.leftovers() == []
    assert not (workshop.root.pkgs / "acme").exists()


@pytest.mark.slow
def test_a_service_is_packaged_with_all_its_parts(workshop: Workshop) -> None:
    plan_dir = workshop.plan(
        """
        exposes = ["http"]
        [package]
        name = "web"
        version = "2"
        [service]
        run = "web --port {{cfg.http.port}}"
        user = "www"
        stop_signal = "INT"
        stop_timeout_s = 4
        [service.ready]
        http = "http://127.0.0.1:{{cfg.http.port}}/ready"
        deadline_s = 5
        [service.health]
        tcp = "127.0.0.1:{{cfg.http.port}}"
        failures = 2
        [exports]
        http = "http.port"
        [binds]
        db = ["port", "host"]
        [environment.set]
        WEB_HOME = "$prefix/share"
        [environment.push]
        PYTHONPATH = "${prefix}/lib"
        """,
        default_dot_toml="[http]\nport = 8080\n",
        config__web_dot_conf="port = {{cfg.http.port}}\n",
        hooks__init_dot_sh="#!/bin/sh\necho {{sh pkg.name}}\n",
        tests__checks_dot_toml='[http]\n"/ready" = 200\n',
        config_dot_schema_dot_json=(
            '{"properties": {"http": {"properties": {"port": {"type": "integer"}}}}}'
        ),
    )
    built = workshop.build(plan_dir)
    files = {name: data.decode() for name, data in workshop.metafiles(built).items()}
    prefix = f"/hab/pkgs/acme/web/2/{RELEASE}"
    assert files["SVC_USER"] == files["SVC_GROUP"] == "www\n"
    assert (files["SHUTDOWN_SIGNAL"], files["SHUTDOWN_TIMEOUT"]) == ("INT\n", "4\n")
    assert (files["EXPORTS"], files["EXPOSES"], files["BINDS"]) == (
        "http=http.port\n",
        "8080\n",
        "db=port host\n",
    )
    assert files["RUNTIME_ENVIRONMENT"] == f"PYTHONPATH={prefix}/lib\nWEB_HOME={prefix}/share\n"
    assert 'http = "http://127.0.0.1:{{cfg.http.port}}/ready"' in files["service.toml"]
    assert "failures = 2\n" in files["service.toml"]
    assert files["default.toml"] == "[http]\nport = 8080\n"
    package = workshop.install(built)
    assert (
        package.path / "hooks/run"
    ).read_text() == "#!/bin/sh\nexec 2>&1\nexec web --port {{cfg.http.port}}\n"
    assert (
        (package.path / "hooks/init")
        .read_text()
        .startswith("#!/bin/sh\necho {{!-- stead: {{sh pkg.name}} --}}")
    ), "the hook must work with both Stead and Habitat"
    assert (package.path / "config/web.conf").exists()
    assert (package.path / "checks.toml").read_text() == '[http]\n"/ready" = 200\n'
    assert package.metadata.is_service


@pytest.mark.slow
def test_dependencies_are_found_and_their_flags_reach_the_steps(workshop: Workshop) -> None:
    """The metadata records the exact releases of direct and transitive dependencies."""
    base = workshop.plan(
        """
        [package]
        name = "base"
        version = "1"
        [steps]
        install = '''
        mkdir -p "$out/bin" "$out/include" "$out/lib"
        printf '#!/bin/sh\\necho base tool\\n' >"$out/bin/base-tool"; chmod +x "$out/bin/base-tool"
        echo '#define BASE 1' >"$out/include/base.h"; touch "$out/lib/libbase.so"
        '''
        [environment.set]
        BASE_SAYS = "hi"
        """,
        name="base",
    )
    middle = workshop.plan(
        "[package]\nname = 'middle'\nversion = '1'\ndeps = ['acme/base']\n[steps]\n"
        "install = 'mkdir -p \"$out/bin\"'\n",
        name="middle",
    )
    top = workshop.plan(
        """
        [package]
        name = "top"
        version = "1"
        deps = ["acme/middle/1"]
        build_deps = ["acme/base"]
        [steps]
        install = '''
        mkdir -p "$out/bin"
        base-tool >"$out/said"; echo "$CFLAGS" "$LDFLAGS" >>"$out/said"; pkg_path_for base >>"$out/said"; echo "$BASE_SAYS" >>"$out/said"
        '''
        """,  # noqa: E501
        name="top",
    )
    with raises_error("not_found", thing="dependency acme/base"):
        workshop.build(middle)
    installed = workshop.install(workshop.build(base))
    workshop.install(workshop.build(middle))
    built = workshop.build(top)
    files = {name: data.decode() for name, data in workshop.metafiles(built).items()}
    assert files["DEPS"] == f"acme/middle/1/{RELEASE}\n"
    # TDEPS lists the transitive runtime dependencies.
    assert files["TDEPS"] == f"acme/middle/1/{RELEASE}\nacme/base/1/{RELEASE}\n"
    assert files["BUILD_DEPS"] == f"acme/base/1/{RELEASE}\n"
    assert files["RUNTIME_ENVIRONMENT"] == "BASE_SAYS=hi\n"
    assert f"{installed.path}/bin" in files["RUNTIME_PATH"]
    lines = (workshop.install(built).path / "said").read_text().splitlines()
    assert lines == [
        "base tool",
        f"-I{installed.path}/include -L{installed.path}/lib",
        str(installed.path),
        "hi",
    ]


@pytest.mark.slow
def test_timestamp_based_bytecode_is_dropped_and_hash_based_bytecode_is_kept(
    workshop: Workshop,
) -> None:
    """Timestamps would make the package irreproducible."""
    plan_dir = workshop.plan("""
        [package]
        name = "tiny"
        version = "1.0"
        [steps]
        install = '''
        mkdir -p "$out/lib" "$out/hashed"
        echo x=1 >"$out/lib/a.py"; echo x=1 >"$out/hashed/a.py"
        python3 -m compileall -q --invalidation-mode timestamp "$out/lib"
        python3 -m compileall -q --invalidation-mode unchecked-hash "$out/hashed"
        '''
    """)
    package = workshop.install(workshop.build(plan_dir, environ={"PATH": os.environ["PATH"]}))
    assert [entry.name for entry in (package.path / "lib").iterdir()] == ["a.py"]
    assert (package.path / "hashed/__pycache__").is_dir()


def test_source_checksum_mismatch_fails_before_any_step_runs(workshop: Workshop) -> None:
    plan_dir = workshop.plan(
        "[package]\nname='tiny'\nversion='1'\n[[source]]\nfile='a.txt'\nsha256='"
        + "0" * 64
        + "'\n[steps]\ninstall='touch /nowhere'\n",
        a_dot_txt="text\n",
    )
    with pytest.raises(TrustError) as caught:
        workshop.build(plan_dir)
    assert "expected sha256 000" in Path(str(caught.value.data["log"])).read_text()
    assert workshop.leftovers() == []


def test_missing_signing_key_fails_before_the_build_starts(workshop: Workshop) -> None:
    with pytest.raises(NotFoundError) as caught:
        workshop.build(workshop.plan(TINY), origin="nobody")
    assert caught.value.next == "stead origin key generate nobody"
    with pytest.raises(NotFoundError):
        workshop.build(workshop.plan(TINY), keys=KeyCache(workshop.base / "empty"))
    assert not (workshop.root.path / "cache/build").exists()


def test_origin_is_required_and_can_come_from_the_environment(workshop: Workshop) -> None:
    with raises_error("usage", reason="no_origin"):
        workshop.build(workshop.plan(TINY), origin=None)
    built = workshop.build(
        workshop.plan(TINY), origin=None, environ={"PATH": os.environ["PATH"], "HAB_ORIGIN": "acme"}
    )
    assert built.ident.origin == "acme"


def test_invalid_defaults_and_templates_fail_before_the_build_starts(workshop: Workshop) -> None:
    plan_dir = workshop.plan(
        TINY,
        default_dot_toml="port = 'x'\n",
        config_dot_schema_dot_json='{"properties": {"port": {"type": "integer"}}}',
        config__a_dot_conf="{{#if cfg.port}}",
    )
    with pytest.raises(PlanError, match="2 problems"):
        workshop.build(plan_dir)
    assert not (workshop.root.path / "cache/build").exists()


@pytest.mark.parametrize(
    ("release", "epoch", "expected"),
    [
        # The workshop's clock is fixed at this time.
        (None, None, "20270115080000"),
        (None, "0", "19700101000000"),
        ("20260101000000", "0", "20260101000000"),
    ],
)
def test_release_comes_from_option_then_source_date_epoch_then_clock(
    workshop: Workshop, release: str | None, epoch: str | None, expected: str
) -> None:
    from dataclasses import replace

    environ = {"SOURCE_DATE_EPOCH": epoch} if epoch is not None else {}
    assert choose_release(replace(workshop.options, release=release, environ=environ)) == expected


@pytest.mark.parametrize("release", ["2026", "20261301000000", "x" * 14])
def test_release_must_be_a_valid_timestamp(workshop: Workshop, release: str) -> None:
    with pytest.raises(UsageError):
        workshop.build(workshop.plan(TINY), release=release)


def test_another_root_installs_a_relocatable_package(workshop: Workshop, tmp_path: Path) -> None:
    built = workshop.build(workshop.plan(TINY))
    other = InstalledTree(Root(tmp_path / "other"))
    package = other.install(built.path, workshop.keys.public)
    assert package.path.is_relative_to(tmp_path / "other")


@pytest.mark.slow
def test_relocatable_metadata_uses_the_standard_root(workshop: Workshop) -> None:
    """Habitat only supports /hab, and the builder's own root is meaningless on other hosts."""
    plan = """
    [package]
    name = "{name}"
    version = "1"
    {deps}
    [steps]
    install = 'mkdir -p "$out/bin" "$out/lib" "$out/include"; touch "$out/bin/{name}"'
    [environment.set]
    {name}_HOME = "$prefix/share"
    """
    workshop.install(workshop.build(workshop.plan(plan.format(name="lib", deps=""), name="lib")))
    built = workshop.build(
        workshop.plan(
            plan.format(name="app", deps='deps = ["acme/lib"]\nbuild_deps = ["acme/lib"]'),
            name="app",
        )
    )
    files = workshop.metafiles(built)
    assert [name for name, data in files.items() if str(workshop.root.path).encode() in data] == []
    assert (
        files["RUNTIME_PATH"]
        == f"/hab/pkgs/acme/app/1/{RELEASE}/bin:/hab/pkgs/acme/lib/1/{RELEASE}/bin\n".encode()
    )
    assert (
        f"app_HOME=/hab/pkgs/acme/app/1/{RELEASE}/share\n".encode() in files["RUNTIME_ENVIRONMENT"]
    )
    package = workshop.install(built)
    assert package.metadata.path == (f"{package.path}/bin",)
    assert InstalledTree(workshop.root).verify(package, workshop.keys.public) == []


@pytest.mark.slow
def test_a_dependency_that_was_built_here_is_installed_from_the_artifact_cache(
    workshop: Workshop,
) -> None:
    """Building two plans in sequence does not require a depot (a package registry)."""
    workshop.build(workshop.plan(TINY))
    top = workshop.plan(
        "[package]\nname = 'top'\nversion = '1'\ndeps = ['acme/tiny']\n[steps]\n"
        "install = 'mkdir \"$out/bin\"'\n",
        name="top",
    )
    built = workshop.build(top)
    assert workshop.metafiles(built)["DEPS"].decode() == f"acme/tiny/1.0/{RELEASE}\n"
    assert [str(package.ident) for package in InstalledTree(workshop.root).list()] == [
        f"acme/tiny/1.0/{RELEASE}"
    ]


def test_both_archive_formats_install_the_same_metadata(workshop: Workshop, tmp_path: Path) -> None:
    plan_dir = workshop.plan(TINY)
    tar = workshop.install(workshop.build(plan_dir, if_changed=True))
    other = Workshop(tmp_path / "other")
    built = other.build(plan_dir, if_changed=True, formats=(PackageFormat.STEAD,))
    assert built.path.read_bytes().startswith(b"HART-2\n")
    installed = other.install(built)
    assert installed.metadata == tar.metadata
    assert InstalledTree(other.root).verify(installed, other.keys.public) == []
    assert other.build(plan_dir, if_changed=True, formats=(PackageFormat.STEAD,)).reused


def test_stead_format_artifact_is_written_to_a_results_subdirectory(workshop: Workshop) -> None:
    """Existing scripts that use `results/*.hart` or last_build.env still get Habitat's format."""
    plan_dir = workshop.plan(TINY)
    built = workshop.build(plan_dir, if_changed=True, release=None)
    results = workshop.options.results
    assert [path.name for path in results.glob("*.hart")] == [built.result.name]
    # Habitat's format starts with HART-1, and Stead's with HART-2.
    assert built.result.read_bytes().startswith(b"HART-1\n")
    (other,) = built.artifact.extra_artifacts
    assert other.result == results / "stead" / built.result.name
    assert other.result.read_bytes().startswith(b"HART-2\n")
    assert f"pkg_blake2bsum={checksum(built.result)}\n" in (results / "last_build.env").read_text()
    # A deleted result is restored from the artifact cache without a rebuild.
    other.result.unlink()
    rebuilt = workshop.build(plan_dir, if_changed=True, release=None)
    assert (rebuilt.reused, rebuilt.artifact) == (True, built.artifact)
    assert other.result.is_file()
    # A damaged artifact in the cache forces a rebuild.
    (workshop.root.artifacts / "stead" / built.result.name).write_bytes(b"damaged")
    assert not workshop.build(plan_dir, if_changed=True, release=None).reused
