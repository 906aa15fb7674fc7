"""Tests for building from a plan.sh, Habitat's Bash plan format with `do_*` callbacks.

A `Workshop` builds and installs packages in a temporary Stead root directory.

An error's `thing` is its subject.
"""

from __future__ import annotations

import hashlib
import shutil
import subprocess
from pathlib import Path

import pytest

from builder.plan.folder import locate
from builder.steps.plan_sh_steps import evaluate
from steadlib.errors import BuildError, PlanError, SteadError
from tests.support.builder.sample_projects import write_c_project
from tests.support.builder.workshop import HOST_ENV, RELEASE, Workshop
from tests.support.errors import raises_error
from tests.support.waiting import until

pytestmark = pytest.mark.slow

SMALL = """
    pkg_name=small
    pkg_origin=acme
    pkg_version=1.0
    do_build() { return 0; }
    do_install() { echo small >"$pkg_prefix/file"; }
"""


CALLBACKS = (
    "begin", "setup_environment", "before", "download", "verify", "clean", "unpack", "prepare",
    "build", "check", "install", "build_config", "build_service", "strip",
)  # fmt: skip


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def write_plan_sh(workshop: Workshop, text: str, *, name: str = "plan", **files: str) -> Path:
    return workshop.plan(text, name=name, file="plan.sh", **files)


def cache_c_source(workshop: Workshop) -> str:
    """Put a C project into the source cache, and return its SHA-256."""

    base = workshop.base / "tarball"
    archive, sha256 = write_c_project(base)
    configure = base / "hello-1.0"
    configure.mkdir()
    subprocess.run(["tar", "-xzf", archive, "-C", base], check=True)
    (configure / "configure").write_text(
        '#!/bin/sh\necho "PREFIX = ${1#--prefix=}" >config.mk\n'
        'sed -i "1i include config.mk" Makefile\n'
    )
    (configure / "configure").chmod(0o755)
    subprocess.run(["tar", "-czf", archive, "-C", base, "hello-1.0"], check=True)
    sha256 = hashlib.sha256(archive.read_bytes()).hexdigest()
    workshop.root.sources.mkdir(parents=True, exist_ok=True)
    archive.rename(workshop.root.sources / "hello-1.0.tar.gz")
    return sha256


def test_a_plan_with_default_callbacks_builds(workshop: Workshop) -> None:
    """The defaults download, verify, unpack, configure, make, install and strip."""
    sha256 = cache_c_source(workshop)
    plan_dir = write_plan_sh(
        workshop,
        f"""
        pkg_name=hello
        pkg_origin=acme
        pkg_version=1.0
        pkg_license=('MIT')
        pkg_source=https://downloads.invalid/${{pkg_name}}-${{pkg_version}}.tar.gz
        pkg_shasum={sha256.upper()}
        pkg_bin_dirs=(bin)
        """,
    )
    built = workshop.build(plan_dir)
    assert str(built.ident) == f"acme/hello/1.0/{RELEASE}"
    package = workshop.install(built)
    result = subprocess.run(
        [package.path / "bin/hello"], capture_output=True, text=True, check=True
    )
    assert result.stdout == "hello from C\n"
    symbols = subprocess.run(
        ["readelf", "-S", package.path / "bin/hello"], capture_output=True, text=True, check=True
    ).stdout
    assert ".symtab" not in symbols
    files = workshop.metafiles(built)
    assert "TEMPLATES" not in files
    assert files["PATH"].decode().strip() == f"/hab/pkgs/{built.ident}/bin"


def test_callbacks_run_in_habitats_order_in_one_process(workshop: Workshop) -> None:
    """Variables persist between callbacks, and each callback has its own log."""
    last = 'do_after() { printf "%s\\n" "${trace[@]}" >"$pkg_prefix/trace"; }\n'
    text = "".join(
        f'do_{name}() {{ trace+=("{name}"); echo "in {name}"; }}\n' for name in CALLBACKS
    )
    plan_dir = write_plan_sh(
        workshop, "pkg_name=small\npkg_origin=acme\npkg_version=1.0\ntrace=()\n" + text + last
    )
    built = workshop.build(plan_dir, environ=HOST_ENV | {"DO_CHECK": "1"})
    package = workshop.install(built)
    assert (package.path / "trace").read_text().split() == list(CALLBACKS)
    assert built.logs is not None
    logs = {log.name.partition("-")[2]: log.read_text() for log in built.logs.iterdir()}
    assert logs["build.log"] == "in build\n"
    assert logs["check.log"] == "in check\n"


def test_do_check_runs_only_if_enabled_in_the_environment(workshop: Workshop) -> None:
    plan_dir = write_plan_sh(workshop, SMALL + "    do_check() { return 1; }\n")
    workshop.build(plan_dir)
    with pytest.raises(BuildError, match="do_check"):
        workshop.build(plan_dir, environ=HOST_ENV | {"DO_CHECK": "1"}, release="20260102030406")


def test_service_variables_and_files_are_packaged(workshop: Workshop) -> None:
    plan_dir = write_plan_sh(
        workshop,
        """
        pkg_name=web
        pkg_origin=acme
        pkg_version=1.0
        pkg_bin_dirs=(bin)
        pkg_svc_run="web -p 8080 --name @__pkg_name__@ -C $pkg_svc_config_path"
        pkg_svc_user=www
        pkg_exports=([port]=http.port [host]=http.host)
        pkg_exposes=(port)
        pkg_binds=([db]="port host")
        pkg_binds_optional=([cache]="port")
        pkg_shutdown_signal=INT
        pkg_shutdown_timeout_sec=3
        do_setup_environment() {
          set_runtime_env WEB_HOME "$pkg_prefix/share"
          push_runtime_env GEM_PATH "$pkg_prefix/gems"
        }
        do_build() { return 0; }
        do_install() { printf '#!/bin/sh\\n' >"$pkg_prefix/bin/web"; }
        """,
        default_dot_toml='[http]\nport = 8080\nhost = "x"\n',
        config__a_dot_conf="{{cfg.http.port}}\n",
        hooks__init="#!/bin/sh\n",
    )
    built = workshop.build(plan_dir)
    files = {name: data.decode() for name, data in workshop.metafiles(built).items()}
    prefix = f"{workshop.root.path}/pkgs/acme/web/1.0/{RELEASE}"
    assert (files["SVC_USER"], files["SVC_GROUP"]) == ("www\n", "hab\n")
    assert (files["EXPORTS"], files["EXPOSES"]) == ("host=http.host\nport=http.port\n", "8080\n")
    assert (files["BINDS"], files["BINDS_OPTIONAL"]) == ("db=port host\n", "cache=port\n")
    assert files["RUNTIME_ENVIRONMENT"] == f"GEM_PATH={prefix}/gems\nWEB_HOME={prefix}/share\n"
    assert (files["SHUTDOWN_SIGNAL"], files["SHUTDOWN_TIMEOUT"]) == ("INT\n", "3\n")
    package = workshop.install(built)
    run = (package.path / "run").read_text()
    assert run.startswith("#!/bin/sh\n")
    assert f"exec web -p 8080 --name web -C {workshop.root.path}/svc/web/config 2>&1" in run
    assert (package.path / "config/a.conf").read_text() == "{{cfg.http.port}}\n"
    assert (package.path / "hooks/init").exists()


def test_the_version_may_come_from_a_function(workshop: Workshop) -> None:
    plan_dir = write_plan_sh(
        workshop,
        """
        pkg_name=small
        pkg_origin=acme
        pkg_version() { echo "9.$(echo 1)"; }
        do_before() { update_pkg_version; }
        do_build() { return 0; }
        do_install() { echo "$pkg_prefix $pkg_dirname" >"$pkg_prefix/said"; }
        """,
    )
    built = workshop.build(plan_dir)
    assert str(built.ident) == f"acme/small/9.1/{RELEASE}"
    package = workshop.install(built)
    assert (package.path / "said").read_text() == f"{package.path} small-9.1\n"


def test_dependencies_are_available_through_path_and_helper_functions(workshop: Workshop) -> None:
    base = write_plan_sh(
        workshop,
        """
        pkg_name=base
        pkg_origin=acme
        pkg_version=1
        pkg_bin_dirs=(bin)
        pkg_interpreters=(bin/fancy)
        do_build() { return 0; }
        do_install() { printf '#!/bin/sh\\necho fancy\\n' >"$pkg_prefix/bin/fancy"; chmod +x "$pkg_prefix/bin/fancy"; }
        """,  # noqa: E501
        name="base",
    )
    top = write_plan_sh(
        workshop,
        """
        pkg_name=top
        pkg_origin=acme
        pkg_version=1
        pkg_deps=(acme/base)
        do_build() { fancy; }
        do_install() {
          pkg_path_for base >"$pkg_prefix/path"
          pkg_path_for acme/base/1 >>"$pkg_prefix/path"
          printf '#!/usr/bin/env bin/fancy\\n' >"$pkg_prefix/script"
          fix_interpreter "$pkg_prefix/script" acme/base bin/fancy
          pkg_path_for other && return 1
          return 0
        }
        """,
        name="top",
    )
    with raises_error("not_found", thing="dependency acme/base"):
        workshop.build(top)
    installed = workshop.install(workshop.build(base))
    built = workshop.build(top)
    package = workshop.install(built)
    assert (package.path / "path").read_text().splitlines() == [str(installed.path)] * 2
    assert (package.path / "script").read_text() == f"#!{installed.path}/bin/fancy\n"
    # TDEPS lists the transitive runtime dependencies.
    assert workshop.metafiles(built)["TDEPS"].decode() == f"{installed.ident}\n"
    assert not built.artifact.relocatable


def test_scaffolding_supplies_callbacks_dependencies_and_exports(workshop: Workshop) -> None:
    """A scaffolding is a package with a shared Bash build library."""
    tool = write_plan_sh(workshop, SMALL.replace("name=small", "name=tool"), name="tool")
    library = """
        scaffolding_load() {
          pkg_deps+=("$(cat "$(pkg_path_for "$pkg_scaffolding")/lib/needed")")
          pkg_exports[port]=app.port
          pkg_svc_run="small --port 80"
          loaded_by=$(cat "$(pkg_path_for tool)/file")
          eval "_stock_$(declare -f do_default_build_config)"
          do_default_build_config() { _stock_do_default_build_config; printf '[app]\nport = 80\n' >>"$pkg_prefix/default.toml"; }
        }
        do_default_build() { cp "$SRC_PATH/main" "$CACHE_PATH/made"; }
        do_default_install() { echo "$(cat "$CACHE_PATH/made") $loaded_by $chosen" >"$pkg_prefix/file"; }
    """  # noqa: E501
    scaffolding = write_plan_sh(
        workshop,
        """
        pkg_name=scaffolding-small
        pkg_version=1
        pkg_deps=(acme/tool)
        do_build() { return 0; }
        do_install() {
          install -D "$PLAN_CONTEXT/scaffolding.sh" "$pkg_prefix/lib/scaffolding.sh"
          echo acme/other >"$pkg_prefix/lib/needed"
        }
        """,
        name="scaffolding",
        scaffolding_dot_sh=library,
    )
    other = write_plan_sh(workshop, SMALL.replace("name=small", "name=other"), name="other")
    for plan_dir in (tool, scaffolding, other):
        workshop.install(workshop.build(plan_dir))
    text = (
        "pkg_name=app\npkg_version=1\npkg_scaffolding=acme/scaffolding-small\npkg_exposes=(port)\n"
        "chosen=here\n"
    )
    plan_dir = write_plan_sh(workshop, text, name="app/habitat")
    (plan_dir.parent / "main").write_text("main")
    built = workshop.build(plan_dir.parent)
    package = workshop.install(built)
    # The words come from the application's source, the tool package and the plan's variable.
    assert (package.path / "file").read_text() == "main small here\n"
    files = {name: data.decode() for name, data in workshop.metafiles(built).items()}
    assert files["DEPS"].startswith("acme/other/1.0/")
    assert [line.split("/")[1] for line in files["BUILD_DEPS"].splitlines()] == [
        "scaffolding-small",
        "tool",
    ]
    assert (files["EXPOSES"], files["SVC_USER"]) == ("80\n", "hab\n")


def test_programs_of_the_host_are_not_replaced_by_links(workshop: Workshop) -> None:
    """Habitat's build library for Node creates /usr/bin/env, which Habitat's chroot lacks."""
    text = (
        SMALL
        + """do_build() {
      mkdir -p /usr/bin
      ln -s "$PLAN_CONTEXT/other" /usr/bin/env
      ln -s plan.sh link
    }
    """
    )
    plan_dir = write_plan_sh(workshop, text, other="")
    built = workshop.build(plan_dir)
    assert built.logs is not None
    assert "/usr/bin/env already exists" in next(built.logs.glob("*-build.log")).read_text()
    assert (plan_dir / "link").is_symlink()


def test_package_without_scaffolding_library_is_rejected_as_scaffolding(workshop: Workshop) -> None:
    workshop.install(workshop.build(write_plan_sh(workshop, SMALL, name="small")))
    with pytest.raises(BuildError, match="do_scaffold") as caught:
        workshop.build(
            write_plan_sh(
                workshop, "pkg_name=app\npkg_version=1\npkg_scaffolding=acme/small\n", name="app"
            )
        )
    assert "it has no lib/scaffolding.sh" in "".join(caught.value.data["tail"])


@pytest.mark.parametrize("is_misplaced", [True, False])
def test_a_source_that_is_unpacked_beside_the_plan_is_refused(
    workshop: Workshop, *, is_misplaced: bool
) -> None:
    """The later callbacks would otherwise package an empty source directory."""
    change_directory = "" if is_misplaced else 'cd "$HAB_CACHE_SRC_PATH"'
    text = f"""
        pkg_name=small
        pkg_version=1
        pkg_source=https://example.org/small-1.tar.gz
        pkg_shasum={"0" * 64}
        do_download() {{ :; }}
        do_verify() {{ :; }}
        do_unpack() {{
          {change_directory}
          mkdir -p small-1 && touch small-1/file
        }}
        do_build() {{ :; }}
        do_install() {{ cp -R . "$pkg_prefix"; }}
    """
    plan_dir = write_plan_sh(workshop, text)
    if is_misplaced:
        with pytest.raises(BuildError):
            workshop.build(plan_dir)
    else:
        assert (workshop.install(workshop.build(plan_dir)).path / "file").exists()


def test_a_placeholder_version_is_replaced_by_the_plan_itself(workshop: Workshop) -> None:
    """Plans for nightly builds do this by overriding update_pkg_version."""
    text = """
        pkg_name=small
        pkg_origin=acme
        pkg_version=_set_later_
        do_unpack() { update_pkg_version; }
        do_build() { return 0; }
        do_install() { echo "$pkg_artifact" >"$pkg_prefix/file"; }
        update_pkg_version() {
          pkg_version=4.2
          pkg_prefix=$HAB_PKG_PATH/${pkg_origin}/${pkg_name}/${pkg_version}/${pkg_release}
          pkg_artifact="$HAB_CACHE_ARTIFACT_PATH/${pkg_origin}-${pkg_name}-${pkg_version}-${pkg_release}-${pkg_target}.${_artifact_ext}"
        }
    """
    built = workshop.build(write_plan_sh(workshop, text))
    assert str(built.ident) == f"acme/small/4.2/{RELEASE}"
    assert (workshop.install(built).path / "file").read_text() == f"{built.path}\n"
    with pytest.raises(BuildError) as caught:
        workshop.build(
            write_plan_sh(workshop, text.replace("do_unpack() { update_pkg_version; }", ""))
        )
    assert "the version is not known yet" in "".join(caught.value.data["tail"])


def test_build_is_reproducible(workshop: Workshop) -> None:
    """Bash's associative arrays are unordered, so the builder must sort them."""
    exports = " ".join(f"[name{number}]=key{number}" for number in range(12))
    plan_dir = write_plan_sh(workshop, f"{SMALL}    pkg_exports=({exports})\n")
    digests = set()
    for number in range(2):
        built = workshop.build(plan_dir, now_s=1e9 + number)
        digests.add(built.artifact.blake2b)
        shutil.rmtree(workshop.root.artifacts)
    assert len(digests) == 1


def test_destdir_and_out_variables_are_supported(workshop: Workshop) -> None:
    """One install command can then serve both plan.sh and plan.toml."""
    plan_dir = write_plan_sh(
        workshop,
        SMALL.replace(
            '"$pkg_prefix/file"',
            '"$pkg_prefix/file"; mkdir -p "$out/sub"; touch "$destdir$prefix/sub/x"',
        ),
    )
    package = workshop.install(workshop.build(plan_dir))
    assert sorted(path.name for path in package.path.rglob("*") if path.name in ("file", "x")) == [
        "file",
        "x",
    ]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("do_build() { echo before; false; echo after; }", "do_build"),
        ("do_install() { exit_with 'no way' 3; }", "do_install"),
        ("do_after() { kill -9 $$; }", "do_after"),
        (
            "pkg_prefix=/usr\ndo_after() { :; }\ndo_before() { pkg_prefix=/usr; }",
            "has the prefix /usr",
        ),
        ("do_begin() { pkg_name=other; }", "changed its origin or name"),
        ("do_build() { exit 0; }", "exited before it created the package"),
        ("do_build() { download_file ftp://e.org/x x aaaa; }", "ftp is not supported"),
        (
            "do_build() { download_file https://127.0.0.1/x x " + "a" * 64 + "; }",
            "not a public address",
        ),
    ],
)
def test_a_failing_plan_is_an_error_and_leaves_nothing(
    workshop: Workshop, text: str, message: str
) -> None:
    with pytest.raises(SteadError) as caught:
        workshop.build(write_plan_sh(workshop, SMALL + text.replace("\n", "\n    ")))
    assert message in f"{caught.value.thing} {caught.value.cause}"
    assert workshop.leftovers() == []


def test_a_failed_callback_shows_its_own_log(workshop: Workshop) -> None:
    with pytest.raises(BuildError) as caught:
        workshop.build(
            write_plan_sh(
                workshop,
                SMALL
                + "do_prepare() { echo early; }\n    do_build() { echo broken >&2; false; }\n",
            )
        )
    # `tail` holds the last lines of the failed callback's log.
    assert caught.value.data["tail"] == ["broken"]


@pytest.mark.parametrize(
    "busy",
    [
        "sleep 300",
        # This command ignores the first SIGTERM, as a starting program might.
        "bash -c 'trap \"trap - TERM\" TERM; while :; do sleep 0.05; done'",
    ],
)
def test_an_interrupted_build_cleans_up_and_leaves_no_prefix(
    workshop: Workshop, tmp_path: Path, busy: str
) -> None:
    import os
    import signal
    import sys

    text = SMALL.replace(
        "echo small",
        "mkdir -p $pkg_prefix/x; touch $PLAN_CONTEXT/started; " + busy + "; echo small",
    )
    plan_dir = write_plan_sh(
        workshop, text + 'do_after_failure() { touch "$PLAN_CONTEXT/told"; }\n'
    )
    command = [
        sys.executable,
        "-m",
        "stead",
        "pkg",
        "build",
        str(plan_dir),
        "--root",
        str(workshop.root.path),
        "--cache-key-path",
        str(workshop.keys.path),
    ]
    child = subprocess.Popen(
        command, cwd=tmp_path, env=dict(os.environ) | HOST_ENV, stderr=subprocess.PIPE
    )
    try:
        until(
            "the step has started",
            lambda: (plan_dir / "started").exists() or child.poll() is not None,
            retry_on=(),
        )
    finally:
        child.send_signal(signal.SIGTERM)
    _, stderr = child.communicate(timeout=60)
    # 130 is the conventional exit code of an interrupted command.
    assert (child.returncode, b"  interrupted\n" in stderr) == (130, True)
    assert (plan_dir / "started").exists()
    # The do_after_failure callback creates this file.
    assert (plan_dir / "told").exists()
    assert workshop.leftovers() == []
    assert not (workshop.root.pkgs / "acme").exists()


def test_a_killed_build_does_not_look_installed_and_the_next_one_clears_it(
    workshop: Workshop,
) -> None:
    """A prefix without metadata files does not count as an installed package."""
    from hart.installed.tree import InstalledTree

    prefix = workshop.root.pkgs / "acme/small/1.0" / RELEASE
    (prefix / "bin").mkdir(parents=True)
    assert InstalledTree(workshop.root).list() == []
    package = workshop.install(workshop.build(write_plan_sh(workshop, SMALL)))
    assert not (package.path / "bin").exists()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("pkg_name=(", "could not be read"),
        ("exit 3", "exited with code 3"),
        ("sleep 100 &\nfalse", "exited with code 1"),
    ],
)
def test_a_plan_that_cannot_be_sourced_is_a_plan_error(
    workshop: Workshop, text: str, message: str
) -> None:
    plan_dir = write_plan_sh(workshop, text)
    with pytest.raises(PlanError, match=message):
        evaluate(
            locate(plan_dir, "x86_64-linux"),
            origin=None,
            release=RELEASE,
            target="x86_64-linux",
            root=workshop.root,
            environ=HOST_ENV,
        )


def test_special_characters_are_preserved_in_the_manifest(workshop: Workshop) -> None:
    plan_dir = write_plan_sh(
        workshop, SMALL + "pkg_description='a \"quoted\" $HOME\nsecond line'\n"
    )
    assert (
        b'a "quoted" $HOME\nsecond line' in workshop.metafiles(workshop.build(plan_dir))["MANIFEST"]
    )


def test_bom_and_crlf_are_accepted(workshop: Workshop) -> None:
    """Bash alone would treat them as parts of commands and values."""
    plan_dir = workshop.plan(
        "pkg_name=odd\npkg_version=1\ndo_build() { return 0; }\n"
        'do_install() { touch "$pkg_prefix/a"; }\n',
        file="plan.sh",
    )
    text = (plan_dir / "plan.sh").read_text()
    (plan_dir / "plan.sh").write_bytes(b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    built = workshop.build(plan_dir)
    assert (workshop.install(built).path / "a").is_file()


def test_path_variables_are_set_while_the_plan_is_sourced(workshop: Workshop) -> None:
    """Plans often read their version from a file in the project."""
    text = """
    pkg_name=small
    pkg_version=$(cat "$SRC_PATH/VERSION")
    pkg_description=$(cat "$PLAN_CONTEXT/about")
    do_build() { return 0; }
    do_install() { echo "$pkg_ident" >"$pkg_prefix/file"; }
    """
    plan_dir = write_plan_sh(workshop, text, name="project/habitat", about="small things\n")
    (plan_dir.parent / "VERSION").write_text("3.2.1\n")
    built = workshop.build(plan_dir.parent)
    assert (workshop.install(built).path / "file").read_text() == f"acme/small/3.2.1/{RELEASE}\n"
    assert b"small things" in workshop.metafiles(built)["MANIFEST"]


def test_path_helpers_deduplicate_without_globbing(workshop: Workshop) -> None:
    text = (
        SMALL
        + """
    do_install() {
      {
        dedupe_path /a:/b::/a
        dedupe_path "a;b;a:b" ";"
        dedupe_path "/* /x /*" " "
        push_to_path foo bar:foo:baz
        push_to_path foo ""
        push_to_path foo "bar;baz" ";"
      } >"$pkg_prefix/file"
    }
    """
    )
    package = workshop.install(workshop.build(write_plan_sh(workshop, text)))
    assert (package.path / "file").read_text().splitlines() == [
        "/a:/b",
        "a;b;a:b",
        "/* /x",
        "foo:bar:baz",
        "foo",
        "foo;bar;baz",
    ]


@pytest.mark.parametrize(
    "failure",
    [
        "false",
        "exit_with no 3",
        "kill $$",
        "download_file https://127.0.0.1/x x " + "a" * 64,
        "pkg_prefix=/usr",
    ],
)
def test_do_after_failure_runs_once_for_every_kind_of_failure(
    workshop: Workshop, failure: str
) -> None:
    text = SMALL + (
        f"do_build() {{ {failure}; }}\n"
        '    do_after_failure() { echo "$pkg_name" >>"$PLAN_CONTEXT/told"; false; }\n'
    )
    plan_dir = write_plan_sh(workshop, text)
    with pytest.raises(SteadError):
        workshop.build(plan_dir)
    assert (plan_dir / "told").read_text() == "small\n"
    assert workshop.leftovers() == []


def test_do_after_failure_does_not_run_on_success(workshop: Workshop) -> None:
    plan_dir = write_plan_sh(
        workshop, SMALL + 'do_after_failure() { touch "$PLAN_CONTEXT/told"; }\n'
    )
    workshop.build(plan_dir)
    assert not (plan_dir / "told").exists()


def test_callbacks_start_in_the_same_directories_as_in_habitat(workshop: Workshop) -> None:
    in_source = ("prepare", "build", "install")
    text = SMALL + "pkg_source=unused\n"
    for name in set(CALLBACKS) - {"check"}:
        expected = "$SRC_PATH" if name in in_source else "$PLAN_CONTEXT"
        leave = "cd /" if name in in_source else ":"
        text += f'do_{name}() {{ [[ "$PWD" == "{expected}" ]] || exit 1; {leave}; }}\n'
    text += 'do_after() { pwd >"$pkg_prefix/last"; }\ndo_strip() { cd "$pkg_prefix"; }\n'
    package = workshop.install(workshop.build(write_plan_sh(workshop, text)))
    assert (package.path / "last").read_text().strip().endswith(str(package.ident))
