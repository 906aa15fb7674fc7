"""Habitat's core packages are replaced with conda-forge's if no depot has them."""

from pathlib import Path

import pytest

from builder.conda.lock import read_lock
from builder.outputs.attestations.core.contents import GO_BUILD_INFO_MAGIC
from builder.steps.conda_warnings import may_need_directory
from builder.steps.pin import pin
from steadlib.errors import NotFoundError, UnavailableError
from tests.support.builder.conda_mirror import render_plan, render_plan_sh
from tests.support.depot.simulator import Simulator, key_of

pytestmark = pytest.mark.slow
PLAN_SH = """\
pkg_name=app
pkg_version=1
pkg_deps=(core/node18 core/glibc)
pkg_build_deps=(core/sed)
do_build() { :; }
do_install() {
  test -d "$(pkg_path_for glibc)/lib"
  { hab pkg path core/node18; pkg_interpreter_for node18 bin/node
    pkg_path_for sed; } >"$pkg_prefix/paths"
}
"""


def test_a_habitat_plan_finds_the_replacements_by_their_core_names(mirror, workshop, capsys):
    for version in ("18.1", "22.1"):
        mirror.add("nodejs", version, files={"bin/node": "#!/bin/sh\n"})
    mirror.add("libxcrypt", "4.4")
    mirror.add("sed", "4.9", files={"share/sed": ""})
    hook = '#!/bin/sh\nexec {{pkgPathFor "core/node18"}}/bin/node\n'
    app = workshop.install(workshop.build(workshop.plan(PLAN_SH, file="plan.sh", hooks__run=hook)))
    (node,), (sed,) = app.metadata.deps, app.metadata.build_deps
    assert read_lock(workshop.base / "plan/conda.lock")[1].versions["nodejs"] == "18.1"
    paths = [
        workshop.root.package(node),
        workshop.root.package(node) / "bin/node",
        workshop.root.package(sed),
    ]
    assert (app.path / "paths").read_text().split() == list(map(str, paths))
    assert str(node) in (app.path / "hooks/run").read_text()
    output = capsys.readouterr().err
    # Each replacement is reported exactly once.
    assert [output.count(f"core/{name} →") for name in ("node18", "glibc", "sed")] == [1, 1, 1]


def test_a_plan_that_adds_dependencies_while_it_runs_is_solved_once(mirror, workshop):
    mirror.add("jq", "1.7")
    text = (
        "pkg_name=app\npkg_version=1\npkg_deps=(conda:tool)\n"
        "do_begin() { pkg_deps+=(core/jq); }\ndo_build() { jq; tool; }\ndo_install() { :; }\n"
    )
    plan = workshop.plan(text, file="plan.sh")
    workshop.build(plan)
    mirror.requests.clear()
    workshop.build(plan)
    assert mirror.requests == []


def test_package_in_the_depot_takes_precedence_over_conda(mirror, workshop, tmp_path):
    mirror.add("jq", "1.7")
    publisher = mirror.create_workshop(tmp_path / "publisher")
    pair = key_of("core")
    for machine in (publisher, workshop):
        machine.keys.store_pair(pair)
    published = publisher.build(publisher.plan(render_plan([], name="jq")), origin="core")
    plan = workshop.plan(render_plan(["core/jq"]))
    with Simulator() as depot:
        workshop.build(plan, depot_url=depot.url)
        assert read_lock(plan / "conda.lock")[0].versions == {"jq": "1.7"}
        # Once the depot has core/jq, it replaces the conda package.
        depot.add(published.path)
        app = workshop.install(workshop.build(plan, depot_url=depot.url))
    assert app.metadata.deps == (published.ident,)


def test_a_plan_that_needs_only_host_tools_still_builds_offline(mirror, workshop):
    workshop.build(workshop.plan(render_plan([], ["core/sed"])))
    assert mirror.requests == []


def test_a_version_that_the_host_lacks_comes_from_the_same_series(mirror, workshop):
    for version in ("1.19.13", "1.22.0"):
        mirror.add("go", version)
    plan = workshop.plan(render_plan([], ["core/go/1.19.3"], install='go >"$out/version"'))
    assert (
        (workshop.install(workshop.build(plan)).path / "version").read_text().startswith("1.19.13")
    )


def test_an_unknown_name_gets_suggestions(workshop):
    with pytest.raises(NotFoundError) as caught:
        workshop.build(workshop.plan(render_plan(["core/imagemagic"])))
    assert caught.value.data["suggestions"] == ["core/imagemagick", "conda:imagemagic"]


def test_without_the_depot_only_locked_replacements_are_used(mirror, workshop):
    """Nothing listens on port 1. jq is in the lock file from the first build, but zip is not."""
    for name in ("jq", "zip"):
        mirror.add(name, "1.0")
    plan = workshop.plan(render_plan(["core/jq"]))
    workshop.build(plan)
    workshop.build(plan, depot_url="http://127.0.0.1:1")
    with pytest.raises(UnavailableError):
        workshop.build(
            workshop.plan(render_plan(["core/jq", "core/zip"])), depot_url="http://127.0.0.1:1"
        )


def test_pin_follows_the_plan_and_keeps_the_replacements(mirror, workshop):
    mirror.add("jq", "1.7")
    mirror.add("tool", "2.0")
    workshop.build(workshop.plan(render_plan(["core/jq", "conda:tool/1"])))
    plan = workshop.plan(render_plan(["core/jq", "conda:tool/2"]))
    pin(plan, cache=workshop.root.sources, environ=mirror.environ, allow_private=False, say=print)
    assert read_lock(plan / "conda.lock")[0].versions == {"jq": "1.7", "tool": "2.0"}


def test_an_older_tool_is_chosen_if_the_newest_needs_another_interpreter(mirror, workshop):
    for version in ("2.7", "3.15"):
        mirror.add("python", version)
        mirror.add("scons", version, depends=[f"python {version}.*"])
    mirror.add("pip", "1")
    mirror.add("libxcrypt", "4.4")
    plan = workshop.plan(render_plan(["core/python2"], ["core/scons"]))
    workshop.build(plan)
    assert [entry.versions["python"] for entry in read_lock(plan / "conda.lock")] == ["2.7", "2.7"]


def test_only_hooks_with_bash_syntax_get_bash(workshop):
    text = (
        "pkg_name=a\npkg_version=1\npkg_deps=(conda:tool)\ndo_build() { :; }\ndo_install() { :; }\n"
    )
    plan = workshop.plan(
        text, file="plan.sh", hooks__run="#!/bin/sh -e\nsource a\n", hooks__init="#!/bin/sh\n. a\n"
    )
    hooks = workshop.install(workshop.build(plan)).path / "hooks"
    assert (hooks / "run").read_text() == "#!/bin/bash -e\nsource a\n"
    assert (hooks / "init").read_text() == "#!/bin/sh\n. a\n"


def test_a_missing_server_names_the_ready_made_plan(workshop):
    with pytest.raises(NotFoundError) as caught:
        workshop.build(workshop.plan(render_plan(["core/haproxy"])))
    assert caught.value.data["plans"] == ["plans/haproxy"]


def test_a_go_program_does_not_need_the_directory_of_its_compiler(tmp_path):
    program = tmp_path / "program"
    content = Path("/bin/true").read_bytes() + b"/tools/go/src/runtime/proc.go"
    program.write_bytes(content)
    assert may_need_directory(program, Path("/tools"))
    program.write_bytes(content + GO_BUILD_INFO_MAGIC)
    assert not may_need_directory(program, Path("/tools"))
    assert may_need_directory(program, Path("/lib"))  # The dynamic loader is there.


def read_versions(plan):
    return {
        name: v for entry in read_lock(plan / "conda.lock") for name, v in entry.versions.items()
    }


@pytest.mark.parametrize(
    ("line", "variable", "version"),
    [
        ("", "", "3.1"),
        ("", "base-2025", "4.0"),
        ("export HAB_REFRESH_CHANNEL=base-2025", "stable", "4.0"),
        ("", "unknown", "3.1"),
    ],
)
def test_the_refresh_channel_decides_the_version(mirror, workshop, line, variable, version):
    for published in ("3.1", "4.0"):
        mirror.add("cmake", published)
    plan = workshop.plan(render_plan_sh("core/cmake", line=line), file="plan.sh")
    workshop.build(plan, environ={**workshop.options.environ, "HAB_REFRESH_CHANNEL": variable})
    assert read_versions(plan) == {"cmake": version}


@pytest.mark.parametrize("channels", [("", "base-2025"), ("base-2025", "")])
def test_a_lock_keeps_its_versions_in_another_refresh_channel(mirror, workshop, channels):
    for published in ("3.1", "4.0"):
        mirror.add("cmake", published)
    plan = workshop.plan(render_plan_sh("core/cmake"), file="plan.sh")
    locks = set()
    for channel in channels:
        environ = {**workshop.options.environ, "HAB_REFRESH_CHANNEL": channel}
        workshop.build(plan, environ=environ)
        locks.add((plan / "conda.lock").read_text())
    pin(plan, cache=workshop.root.sources, environ=mirror.environ, allow_private=False, say=print)
    assert locks == {(plan / "conda.lock").read_text()}


@pytest.mark.parametrize(("published", "warnings"), [(("1.7", "3.7"), 0), (("3.7",), 1)])
def test_a_replacement_has_the_originals_series_or_a_warning(
    mirror, workshop, capsys, published, warnings
):
    for version in published:
        mirror.add("traefik", version)
    plan = workshop.plan(render_plan(["core/traefik"]))
    workshop.build(plan)
    assert read_versions(plan) == {"traefik": published[0]}
    assert capsys.readouterr().err.count("warning: core/traefik") == warnings


@pytest.mark.parametrize("name", ["traefik", "mysql-client"])
def test_a_lock_from_an_earlier_table_keeps_its_versions(mirror, workshop, name):
    for version in ("1.7", "9.7"):
        mirror.add(name, version)
    plan = workshop.plan(render_plan([f"conda:{name}"]))
    workshop.build(plan)
    workshop.build(workshop.plan(render_plan([f"core/{name}"])))
    assert read_versions(plan) == {name: "9.7"}
