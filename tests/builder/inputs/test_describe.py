"""Tests that a cached package is reused only while all inputs of its build are unchanged.

`compute_key` returns the build cache key, and `repository.select` returns the plans that
`--changed-since` would rebuild.
"""

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import build, resolve_deps
from builder.execution.reporter import Reporter
from builder.inputs.describe import BuildInputs
from builder.plan.folder import locate
from builder.plan.plan_toml import read_plan
from hart.keys.cache import generate_signing_pair
from steadlib.cli.console import collect_warnings
from steadlib.errors import NotFoundError, PlanError
from tests.support.builder.input_keys import (
    FOLDER_PLAN,
    SHELL_PLAN,
    TOML_PLAN,
    compute_key,
    write_plan,
)
from tests.support.builder.repository import Repository
from tests.support.builder.workshop import HOST_ENV, Workshop


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    repository = Repository(tmp_path)
    for name in ("app/src/main", "app/settings", "app/local.ignored", "lib/x", "other/x"):
        repository.write(name, "# first\n")
    repository.write(".gitignore", "*.ignored\n")
    return repository


@pytest.mark.slow
@pytest.mark.parametrize(
    ("head", "script", "is_exact"),
    [
        (FOLDER_PLAN, 'cp "$context_dir"/../lib/x .', True),
        (FOLDER_PLAN, "cp ${plan_dir}/../../lib/* .", True),
        (FOLDER_PLAN, 'cp "$context_dir/../lib/a b" "$context_dir/../lib/"x .', True),
        (TOML_PLAN, "cd $context_dir/src; cat ../../lib/x", True),
        (TOML_PLAN, "cat $(dirname $context_dir)/lib/x", False),
        (TOML_PLAN, "cat ${context_dir%/*}/lib/x", False),
        (TOML_PLAN, "cat $context_dir/../l$name/x", False),
        (TOML_PLAN, "cat TOP/lib/x", True),
        (SHELL_PLAN, 'source "$(dirname "${BASH_SOURCE[0]}")/../../lib/x"', True),
        (SHELL_PLAN, "source ../indirect/x.sh", True),
        (SHELL_PLAN, "cat ../link/x", True),
        (SHELL_PLAN, "make -C ../make", True),
        (SHELL_PLAN, "cd ..; cat lib/x", False),
        (SHELL_PLAN, "cat $(git rev-parse --show-toplevel)/lib/x", False),
    ],
)
def test_a_file_outside_the_plan_is_an_input(
    repository: Repository, head: str, script: str, is_exact: bool
) -> None:
    """Each script reads lib/x.

    `is_exact` means that Stead can resolve the path, so that a change to other/x has no effect.
    """
    write_plan(repository, head, script.replace("TOP", str(repository.top)))
    repository.write("indirect/x.sh", "source $PLAN_CONTEXT/../../lib/x\n")
    repository.write("make/Makefile", "CFLAGS = -I../lib\n")
    (repository.top / "link").symlink_to("lib")
    repository.commit()
    key = compute_key(repository)
    if is_exact:
        repository.write("other/x", "second")
    assert key is not None
    assert (compute_key(repository), repository.select("HEAD")) == (key, set())
    repository.write("lib/x", "# other\n")
    assert compute_key(repository) != key
    assert repository.select("HEAD") == {"app"}
    (repository.top / "lib/x").unlink()
    assert repository.select("HEAD") == {"app"}


@pytest.mark.parametrize(
    ("script", "name", "is_input"),
    [
        ("sh main", "app/settings", True),
        ("sh main", "app/stead.toml", False),
        ("sh main; cd ..", "app/local.ignored", False),
        ("cat $context_dir/local.ignored", "app/local.ignored", True),
        ("cat '$context_dir/a b.ignored'", "app/a b.ignored", True),
        ("cd $context_dir/..", "lib/x.ignored", True),
    ],
)
def test_an_ignored_file_is_an_input_if_a_step_can_name_it(
    repository: Repository, script: str, name: str, is_input: bool
) -> None:
    write_plan(repository, FOLDER_PLAN, script)
    key = compute_key(repository)
    repository.write(name, "second")
    assert (compute_key(repository) != key) == is_input


def test_options_variables_and_the_signing_key_are_inputs(repository: Repository) -> None:
    write_plan(repository, f"{TOML_PLAN}[build]\npass_env = ['STAGE', 'https_proxy']\n")
    keys = [compute_key(repository), compute_key(repository, release="20260101000000")]
    assert compute_key(repository, environ=HOST_ENV | {"https_proxy": "a", "OTHER": "b"}) == keys[0]
    keys.append(compute_key(repository, sandbox=False))
    for name in ("STAGE", "SOURCE_DATE_EPOCH", "HAB_STUDIO_SECRET_X"):
        keys += [compute_key(repository, environ=HOST_ENV | {name: value}) for value in "12"]
    repository.keys.store_pair(generate_signing_pair("acme", "20260202000000"))
    keys.append(compute_key(repository))
    # Every variation produced a different key.
    assert len(set(keys)) == len(keys)


def test_the_version_of_a_host_tool_is_an_input(repository: Repository) -> None:
    write_plan(repository, TOML_PLAN, "ninja")
    keys = set()
    for version in ("1.9", "1.10"):
        repository.write("bin/ninja", f"#!/bin/sh\necho {version}\n").chmod(0o755)
        keys.add(compute_key(repository, environ={"PATH": f"{repository.top}/bin:/usr/bin"}))
    assert len(keys) == 2


def test_a_tag_is_an_input_of_steps_that_query_git(repository: Repository) -> None:
    write_plan(repository, TOML_PLAN, 'git -C "$plan_dir" describe --tags')
    repository.commit()
    key = compute_key(repository)
    assert compute_key(repository) == key
    repository.git("tag", "v2")
    assert compute_key(repository) != key


@pytest.mark.parametrize("is_reverted_in_time", [False, True])
def test_a_build_whose_source_was_edited_meanwhile_is_not_cached(
    repository: Repository, is_reverted_in_time: bool
) -> None:
    app = write_plan(repository, FOLDER_PLAN, "cp main $out/")

    def edit(step: str) -> None:
        if step == "unpack":
            repository.write("app/src/main", "# other\n")
        if step == "package" and is_reverted_in_time:
            repository.write("app/src/main", "# first\n")

    build(app, repository.options, Reporter(on_step_start=edit))
    repository.write("app/src/main", "# first\n")
    assert not repository.build(app, if_changed=True).reused


def test_a_rebuild_names_the_input_but_stores_no_passed_value(repository: Repository) -> None:
    app = write_plan(repository, f"{FOLDER_PLAN}[build]\npass_env = ['TOKEN']\n")
    repository.build(app)
    repository.write("app/src/main", "second")
    built = repository.build(app, if_changed=True, environ=HOST_ENV | {"TOKEN": "swordfish"})
    assert "src/main" in built.reason
    assert "TOKEN" in built.reason
    assert "settings" not in built.reason
    files = filter(Path.is_file, repository.root.path.rglob("*"))
    assert not any(b"swordfish" in path.read_bytes() for path in files)


@pytest.mark.slow
def test_a_changed_host_file_rebuilds_a_plan_without_the_sandbox(repository: Repository) -> None:
    repository.write("../host/x", "first")
    app = write_plan(repository, TOML_PLAN, f"cp -R {repository.base}/host $out/")
    repository.build(app, sandbox=False)
    repository.write("../host/x", "second")
    assert not repository.build(app, if_changed=True, sandbox=False).reused


def test_a_sparse_checkout_is_never_packaged_silently(repository: Repository) -> None:
    app = write_plan(repository, FOLDER_PLAN)
    repository.write("app/src/public/index", "")
    repository.commit()
    repository.git("sparse-checkout", "set", "app")
    assert compute_key(repository)
    # A file that is missing from a folder source is an error.
    repository.git("sparse-checkout", "set", "app/habitat", "app/src/none")
    with pytest.raises(NotFoundError, match="public/index"):
        repository.build(app)
    # If only a step refers to the directory, the missing file causes a warning.
    write_plan(repository, TOML_PLAN, "cp -R $context_dir/src $out/")
    with collect_warnings() as warnings:
        repository.build(app)
    assert any("public/index" in warning for warning in warnings)


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "$PLAN_CONTEXT/"])
def test_sourced_file_hidden_by_the_sandbox_is_reported(tmp_path: Path, prefix: str) -> None:
    workshop = Workshop(tmp_path)
    (tmp_path / "shared.sh").write_text("pkg_version=1\n")
    text = f"source {prefix}../../shared.sh\npkg_name=app\n"
    with pytest.raises(PlanError, match=str(tmp_path / "shared.sh")):
        workshop.build(workshop.plan(text, name="plans/app", file="plan.sh"))


def test_building_a_plan_loads_neither_detection_nor_the_depot_client(
    repository: Repository,
) -> None:
    program = (
        "import sys; from builder.cli.package import build; "
        "build.main(sys.argv[1:], standalone_mode=False); print(*sys.modules)"
    )
    arguments = ["--root=root", "--cache-key-path=keys", "--origin=acme"]
    modules = subprocess.check_output(
        [sys.executable, "-c", program, write_plan(repository, FOLDER_PLAN), *arguments],
        cwd=repository.base,
        text=True,
    ).split()
    assert list(repository.root.artifacts.glob("*.hart"))
    slow_imports = {"builder.detect", "yaml", "aiohttp", "http.client", "depot.client.api"}
    assert not slow_imports.intersection(modules)


def test_a_generated_plan_keeps_its_key_when_the_build_corrects_it(repository: Repository) -> None:
    """The next build generates the uncorrected plan again, and must find the package."""
    options = repository.options
    location = locate(repository.plan(FOLDER_PLAN), options.target)
    location = replace(location, detected=repository.top / "app")
    plan = read_plan(FOLDER_PLAN, thing="plan")
    resolved = resolve_deps(plan, options, options.target, Reporter())
    inputs = BuildInputs(location, plan, resolved, options)
    key = inputs.description.key
    with inputs.updating_after_correction():
        location.file.write_text(f"{FOLDER_PLAN}# corrected\n")
    assert (inputs.description.key, inputs.list_edits()) == (key, [])
    repository.write("app/src/main", "second")
    assert inputs.list_edits()


def test_the_modes_of_directories_are_inputs_of_an_image(repository: Repository) -> None:
    options = repository.options
    text = f"{TOML_PLAN}[image]\ndockerfile = 'Dockerfile'\n"
    repository.write("app/habitat/plan.toml", text)
    location, plan = locate(repository.top / "app", options.target), read_plan(text, thing="plan")
    resolved = resolve_deps(read_plan(FOLDER_PLAN, thing=""), options, options.target, Reporter())
    key = BuildInputs(location, plan, resolved, options).description.key
    (repository.top / "app/src").chmod(0o710)
    assert BuildInputs(location, plan, resolved, options).description.key != key
