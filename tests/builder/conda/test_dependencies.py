"""Tests for building plans that depend on conda-forge packages.

Stead bundles the conda dependencies of a plan into a separate package, which `build_environment`
returns. `mirror` is a local conda channel with the packages `tool` and `base`, and `workshop` is a
temporary build environment. `tool` prints its version and its installation prefix. The arguments
of `render_plan` are the runtime dependencies and the build dependencies.
"""

import base64
import json
import subprocess

import pytest

from builder.conda.core.environment import SUBDIRS
from builder.conda.lock import read_lock
from builder.execution.deps import read_signer
from builder.outputs.attestations.core.advisory import parse_purl
from builder.outputs.export.packages import select_packages
from hart.evidence.bundle import beside
from hart.installed.tree import InstalledTree
from hart.keys.cache import generate_signing_pair
from hart.root import Root
from hart.target import host_target
from steadlib.errors import (
    BuildError,
    ConflictError,
    NotFoundError,
    PlanError,
    TrustError,
    UnavailableError,
    UsageError,
)
from tests.support.builder.conda_mirror import NATIVE, render_plan
from tests.support.builder.conda_plans import OTHER_TARGET, build_environment, pin_plan
from tests.support.depot.simulator import Simulator, key_of

pytestmark = pytest.mark.slow


def get_artifact(workshop, package):
    return workshop.root.artifacts / package.ident.archive_name(package.metadata.target)


@pytest.fixture
def plan(workshop):
    return workshop.plan(render_plan(["conda:tool"]))


def test_steps_and_templates_find_the_packages(mirror, workshop):
    mirror.add("compiler", "2.0")
    install = '"$(pkg_path_for conda:tool)/bin/tool" >"$out/tool"; compiler >"$out/compiler"'
    text = render_plan(["conda:tool/1"], ["conda:compiler"], install=install)
    plan = workshop.plan(text, hooks__run='#!/bin/sh\nexec {{pkgPathFor "conda:tool"}}/bin/tool\n')
    app = workshop.install(workshop.build(plan))
    # `tdeps` lists the transitive runtime dependencies, which exclude the compiler.
    (runtime,) = app.metadata.tdeps
    assert (app.path / "tool").read_text().split() == ["1.0", str(workshop.root.package(runtime))]
    assert (app.path / "compiler").read_text().startswith("2.0")
    assert f'pkgPathFor "{runtime}"' in (app.path / "hooks/run").read_text()


def test_packages_are_solved_for_the_oldest_glibc(mirror, workshop, plan):
    """The oldest supported glibc is 2.34, which rules out version 3.0."""
    mirror.add("tool", "2.0", depends=["__glibc >=2.34"])
    mirror.add("tool", "3.0", depends=["__glibc >=2.35"])
    workshop.build(plan)
    assert read_lock(plan / "conda.lock")[0].versions == {"tool": "2.0"}


def test_a_second_build_shares_the_package_and_sends_no_request(mirror, workshop, plan):
    first = build_environment(workshop, plan)
    mirror.requests.clear()
    assert workshop.build(plan, if_changed=True).reused
    assert build_environment(workshop, plan) == first
    assert mirror.requests == []


def test_another_machine_builds_the_same_bytes_from_the_lock(mirror, workshop, plan, tmp_path):
    first = build_environment(workshop, plan)
    assert "127.0.0.1" not in (plan / "conda.lock").read_text()
    mirror.add("tool", "2.0")
    mirror.requests.clear()
    other = mirror.create_workshop(tmp_path / "another-machine")
    second = build_environment(other, plan, now_s=1.9e9)
    assert get_artifact(workshop, first).read_bytes() == get_artifact(other, second).read_bytes()
    # Only package files were requested, and not the channel's index.
    assert set(mirror.requests) <= mirror.files.keys()


def test_the_package_is_taken_from_the_depot_if_it_is_there(mirror, workshop, plan, tmp_path):
    first = build_environment(workshop, plan)
    mirror.files.clear()
    with Simulator() as depot:
        depot.add(get_artifact(workshop, first), "unstable")
        other = mirror.create_workshop(tmp_path / "other")
        assert build_environment(other, plan, depot_url=depot.url).ident == first.ident


def test_a_new_dependency_keeps_the_locked_versions_until_pin_updates_them(mirror, workshop, plan):
    workshop.build(plan)
    mirror.add("tool", "2.0")
    mirror.add("extra", "1.0")
    workshop.build(workshop.plan(render_plan(["conda:tool", "conda:extra"])))
    (locked,) = read_lock(plan / "conda.lock")
    assert locked.versions == {"base": "1.0", "extra": "1.0", "tool": "1.0"}
    assert pin_plan(workshop, plan).conda_lock == plan / "conda.lock"
    assert read_lock(plan / "conda.lock")[0].versions == {"extra": "1.0", "tool": "2.0"}
    # The lock file is now up to date, so nothing is written.
    assert pin_plan(workshop, plan).conda_lock is None


def test_the_package_works_verifies_and_exports_under_any_root(workshop, plan, tmp_path):
    artifact = get_artifact(workshop, build_environment(workshop, plan))
    tree = InstalledTree(Root(tmp_path / "host/hab"))
    package = tree.install(artifact, workshop.keys.public)
    assert subprocess.check_output(package.path / "bin/tool", text=True) == f"1.0 {package.path}\n"
    binary = package.path / "lib/base.bin"
    # The new prefix is padded with NULs to the original 263 bytes, so that offsets stay valid.
    assert binary.read_bytes() == f"\0{package.path}/share".ljust(263, "\0").encode() + b"end"
    assert tree.verify(package, workshop.keys.public) == []
    # An export uses the standard prefix under /hab.
    entries = select_packages([package], None, tree).iter_entries(package)
    (exported,) = (entry for entry in entries if entry.name.endswith("/bin/tool"))
    assert exported.data.split()[-1] == f"/hab/pkgs/{package.ident}".encode()
    # Verification still detects a change to a relocated file.
    binary.write_bytes(binary.read_bytes().replace(b"end", b"bad"))
    problems = tree.verify(package, workshop.keys.public)
    assert [problem.path for problem in problems] == ["lib/base.bin"]


@pytest.mark.parametrize("root", ["with space", "x" * 200], ids=["space", "long"])
def test_a_root_that_the_programs_cannot_use_is_refused(workshop, plan, tmp_path, root):
    artifact = get_artifact(workshop, build_environment(workshop, plan))
    tree = InstalledTree(Root(tmp_path / root))
    with pytest.raises(UsageError):
        tree.install(artifact, workshop.keys.public)
    assert tree.list() == []


def test_no_script_of_a_package_runs(mirror, workshop, plan, tmp_path):
    script = f"#!/bin/sh\ntouch {tmp_path}/ran\n"
    files = dict.fromkeys(
        ("bin/.tool-post-link.sh", "bin/.tool-pre-link.sh", "hooks/install"), script
    )
    files["etc/conda/activate.d/tool.sh"] = script + 'export TOOL_HOME="${CONDA_PREFIX}/bin"\n'
    mirror.add("tool", "2.0", files=files)
    package = build_environment(workshop, plan)
    assert not (tmp_path / "ran").exists()
    assert not (package.path / "hooks").exists()
    assert package.metadata.runtime_environment["TOOL_HOME"] == f"{package.path}/bin"


def test_the_sbom_lists_each_component_with_its_license(workshop, plan):
    envelope = json.loads(beside(workshop.build(plan).path).read_text().splitlines()[0])
    components = json.loads(base64.b64decode(envelope["payload"]))["predicate"]["components"]
    licenses = {
        entry["name"]: entry["licenses"]
        for entry in components
        if entry["purl"].startswith("pkg:conda/")
    }
    assert licenses == {name: [{"license": {"id": "MIT"}}] for name in ("base", "tool")}
    assert (build_environment(workshop, plan).path / "licenses/base/LICENSE").is_file()


def test_the_sbom_lists_python_packages_under_their_pypi_names(mirror, workshop, plan):
    metadata = "lib/python3.12/site-packages/other-2.0.dist-info/METADATA"
    mirror.add("tool", "2.0", files={metadata: "Name: other\nVersion: 2.0\n"})
    envelope = json.loads(beside(workshop.build(plan).path).read_text().splitlines()[0])
    components = json.loads(base64.b64decode(envelope["payload"]))["predicate"]["components"]
    assert "pkg:pypi/other@2.0" in {entry["purl"] for entry in components}


def test_a_cross_build_links_the_packages_of_its_target(mirror, workshop):
    mirror.add("tool", "1.5", subdir=SUBDIRS[OTHER_TARGET])
    plan = workshop.plan(render_plan(["conda:tool"], install="! command -v tool"))
    pin_plan(workshop, plan)
    assert build_environment(workshop, plan, target=OTHER_TARGET).metadata.target == OTHER_TARGET
    versions = {entry.target: entry.versions["tool"] for entry in read_lock(plan / "conda.lock")}
    assert versions == {host_target(): "1.0", OTHER_TARGET: "1.5"}


def test_a_library_and_its_application_may_lock_different_versions(mirror, workshop):
    workshop.install(
        workshop.build(workshop.plan(render_plan(["conda:tool"], name="lib"), name="lib"))
    )
    mirror.add("tool", "2.0")
    plan = workshop.plan(render_plan(["acme/lib", "conda:tool"]))
    app = workshop.install(workshop.build(plan))
    environ = InstalledTree(workshop.root).environment(app, {})
    assert subprocess.check_output("tool", env=environ).startswith(b"2.0")
    workshop.build(workshop.plan(render_plan(["acme/app"], name="top"), name="top"))


def test_a_revoked_key_causes_one_new_release(workshop, plan):
    first = build_environment(workshop, plan)
    workshop.keys.revoke(workshop.keys.latest_secret("acme").key)
    workshop.keys.store_pair(generate_signing_pair("acme", "20990101000000"))
    second = build_environment(workshop, plan)
    assert second.ident != first.ident
    assert InstalledTree(workshop.root).verify(second, workshop.keys.public) == []
    assert build_environment(workshop, plan) == second


def test_a_copy_in_the_depot_with_an_unknown_key_is_not_used(mirror, workshop, plan, tmp_path):
    workshop.keys.store_pair(key_of("acme", "20260103000000"))
    first = build_environment(workshop, plan)
    other = mirror.create_workshop(tmp_path / "other")
    with Simulator() as depot:
        depot.add(get_artifact(workshop, first))
        assert build_environment(other, plan, depot_url=depot.url).ident != first.ident


def test_a_new_key_signs_its_own_release(workshop, plan):
    build_environment(workshop, plan)
    workshop.keys.store_pair(key := key_of("acme", "20260103000000"))
    assert read_signer(build_environment(workshop, plan)) == key.key


def test_a_deleted_archive_is_built_again(workshop, plan):
    artifact = get_artifact(workshop, build_environment(workshop, plan))
    content = artifact.read_bytes()
    artifact.unlink()
    workshop.build(plan)
    assert artifact.read_bytes() == content


def test_yanked_package_is_reported(workshop, plan, capsys):
    """The build names the package only after the depot has withdrawn (yanked) it."""
    package = build_environment(workshop, plan)
    with Simulator() as depot:
        depot.add(get_artifact(workshop, package))
        capsys.readouterr()
        workshop.build(plan, depot_url=depot.url)
        assert str(package.ident) not in capsys.readouterr().err
        depot.yank(package.ident)
        workshop.build(plan, depot_url=depot.url)
        assert str(package.ident) in capsys.readouterr().err


def test_build_tools_follow_the_version_of_the_runtime(mirror, workshop):
    mirror.add("tool", "2.0")
    mirror.add("generator", "1.0", depends=["tool"])
    for version in ("1.0", "2.0"):
        text = render_plan([f"conda:tool/{version}"], ["conda:generator"], install='tool >"$out/v"')
        app = workshop.install(workshop.build(workshop.plan(text)))
        assert (app.path / "v").read_text().startswith(version)


def test_a_template_cannot_refer_to_a_build_dependency(workshop):
    plan = workshop.plan(render_plan([], ["conda:tool"]), config__a='{{pkgPathFor "conda:tool"}}')
    with pytest.raises(PlanError):
        workshop.build(plan)


def test_the_password_of_a_mirror_is_not_shown(workshop, plan):
    with pytest.raises(UsageError) as caught:
        workshop.build(plan, environ={"CONDA_CHANNEL_ALIAS": "http://user:secret@127.0.0.1:1"})
    assert "secret" not in str(caught.value)


def test_the_audit_does_not_count_packages_without_advisories_as_checked():
    assert parse_purl("pkg:conda/libev@4.33").public_database is None
    assert parse_purl("pkg:conda/nodejs@22.1.0").ecosystem == "Bitnami"


def test_deployers_who_share_a_depot_get_separate_releases(workshop, plan):
    first = build_environment(workshop, plan, has_release_per_key=True)
    workshop.keys.store_pair(key_of("acme", "20260103000000"))
    assert build_environment(workshop, plan, has_release_per_key=True).ident != first.ident


def test_origin_named_conda_is_an_ordinary_origin(mirror, workshop):
    plan = workshop.plan(render_plan(["conda/tool"]))
    with pytest.raises(NotFoundError) as caught:
        workshop.build(plan)
    assert caught.value.data["suggestions"] == ["conda:tool"]
    workshop.keys.store_pair(generate_signing_pair("conda", "20260101000000"))
    own = workshop.build(workshop.plan(render_plan([], name="tool"), name="own"), origin="conda")
    assert build_environment(workshop, plan).ident == own.ident
    assert mirror.requests == []


def assert_nothing_is_left(workshop, plan):
    assert workshop.leftovers() == []
    assert not (plan / "conda.lock").exists()
    assert {path.name for path in workshop.root.sources.iterdir()} <= {"conda-index"}


@pytest.mark.parametrize(
    ("deps", "error", "data"),
    [
        (["conda:toool"], NotFoundError, {"suggestions": ["conda:tool"]}),
        (["conda:tool/9"], NotFoundError, {"versions": ["1.0"]}),
        (["conda:foreign"], NotFoundError, {"targets": [OTHER_TARGET]}),
        (["conda:tool/1", "conda:demanding"], ConflictError, {}),
    ],
)
def test_unsolvable_dependencies_leave_no_files_behind(mirror, workshop, deps, error, data):
    mirror.add("foreign", "1.0", subdir=SUBDIRS[OTHER_TARGET])
    mirror.add("demanding", "1.0", depends=["tool >=2"])
    plan = workshop.plan(render_plan(deps))
    with pytest.raises(error) as caught:
        workshop.build(plan)
    assert caught.value.data == data
    assert_nothing_is_left(workshop, plan)


def test_a_wrong_hash_leaves_nothing(mirror, workshop, plan):
    mirror.files = dict.fromkeys(mirror.files, b"other content")
    with pytest.raises(TrustError):
        workshop.build(plan)
    assert_nothing_is_left(workshop, plan)


def test_an_interrupted_download_leaves_nothing_and_can_be_repeated(mirror, workshop, plan):
    mirror.is_truncating = True
    with pytest.raises(UnavailableError):
        workshop.build(plan)
    assert_nothing_is_left(workshop, plan)
    mirror.is_truncating = False
    workshop.build(plan)


def test_a_mirror_without_the_channel_is_unavailable(mirror, workshop, plan):
    mirror.records.clear()
    with pytest.raises(UnavailableError):
        workshop.build(plan)


def test_cached_file_is_rejected_for_another_version(workshop, plan):
    workshop.build(plan)
    lock = plan / "conda.lock"
    lock.write_text(lock.read_text().replace(f"{NATIVE}/tool-1.0", f"{NATIVE}/tool-1.1"))
    with pytest.raises(TrustError):
        workshop.build(plan)


def test_file_that_refers_to_a_build_dependency_is_reported(workshop, capsys):
    install = 'ln -s "$(command -v tool)" "$out/dangling"'
    workshop.build(workshop.plan(render_plan(["conda:tool"], install=install)))
    assert "dangling" not in capsys.readouterr().err
    workshop.build(workshop.plan(render_plan([], ["conda:tool"], install=install)))
    assert "dangling" in capsys.readouterr().err


def test_a_missing_header_names_the_conda_package(mirror, workshop):
    mirror.add(
        "cc", "1", files={"bin/gcc": "#!/bin/sh\necho 'fatal error: ffi.h: No such file'; exit 1"}
    )
    with pytest.raises(BuildError) as caught:
        workshop.build(workshop.plan(render_plan([], ["conda:cc"], install="gcc")))
    assert "conda:libffi" in caught.value.next


@pytest.mark.parametrize(("versions", "count"), [("98,1+", 1), ("1,1+", 0), ("2-3,1+", 0)])
def test_each_build_warns_about_a_replaced_version(mirror, workshop, capsys, versions, count):
    """`versions` lists alternatives in order of preference, and only 1.0 is available.

    A warning is expected only if a specific version (98), rather than a range, was replaced.
    """
    plan = workshop.plan(render_plan([f"conda:tool/{versions}"]))
    for release in ("20300101000000", "20300101000001"):
        workshop.build(plan, release=release)
        assert capsys.readouterr().err.count("warning: using tool 1.0") == count
