"""Tests that secrets stay out of a package when a step copies the whole application directory.

A `Workshop` builds and installs packages in a temporary Stead root directory.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.builder.workshop import Workshop

pytestmark = pytest.mark.slow
TOML = (
    '[package]\nname = "tiny"\nversion = "1"\n[build]\n{settings}\n[steps]\n'
    'install = """{step}"""\n'
)
SHELL = (
    "pkg_name=tiny\npkg_version=1\npkg_origin=acme\ndo_build() {{ :; }}\ndo_install() {{\n{step}\n"
    "}}\n"
)
FILES = {
    "page.html": "hello",
    "_dot_env": "SECRET=1",
    "certs__server_dot_key": "secret",
    "dev_dot_db": "rows",
    "_dot_npmrc": "_password=x123",
    "_dot_yarnrc_dot_yml": "a: b",
}


def build_and_list_files(workshop: Workshop, file: str, step: str, settings: str) -> set[str]:
    """Return the packaged application files. Git tracks `.npmrc` and `.yarnrc.yml`."""
    text = (TOML if file == "plan.toml" else SHELL).format(step=step, settings=settings)
    extra_files = {"build_dot_toml": settings} if file == "plan.sh" else {}
    plan_dir = workshop.plan(text, file=file, **FILES, **extra_files)
    subprocess.run(["git", "-C", str(plan_dir), "init", "-q"], check=True)
    subprocess.run(["git", "-C", str(plan_dir), "add", ".npmrc", ".yarnrc.yml"], check=True)
    app = workshop.install(workshop.build(plan_dir)).path / "app"
    return {str(path.relative_to(app)) for path in app.rglob("*") if path.is_file()} - {
        file,
        "build.toml",
    }


@pytest.mark.parametrize("settings", ["network = false", ""])
@pytest.mark.parametrize("file", ["plan.toml", "plan.sh"])
def test_copying_the_whole_directory_excludes_secrets(
    tmp_path: Path, file: str, settings: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """This applies to strict and legacy sandboxes. Files that a step creates are always kept."""
    step = "cp -R $FOLDER/. $OUT/app; echo own >$OUT/app/own.key"
    plan_dir, out = ("plan_dir", "out") if file == "plan.toml" else ("PLAN_CONTEXT", "pkg_prefix")
    files = build_and_list_files(
        Workshop(tmp_path), file, step.replace("FOLDER", plan_dir).replace("OUT", out), settings
    )
    assert files == {"page.html", "own.key", ".yarnrc.yml"}
    stderr = capsys.readouterr().err
    assert "excluded: " in stderr
    assert "certs/server.key" in stderr
    assert "excluded from the package: .npmrc (credentials)" in stderr


def test_explicitly_copied_private_files_are_packaged(tmp_path: Path) -> None:
    step = "mkdir $out/app; cp $plan_dir/certs/*.key $plan_dir/dev.db $out/app"
    assert build_and_list_files(Workshop(tmp_path), "plan.toml", step, "network = false") == {
        "server.key",
        "dev.db",
    }


def test_development_database_is_not_used_as_initial_data(tmp_path: Path) -> None:
    """`data` declares what the service writes. It does not ask for those files to be packaged."""
    workshop = Workshop(tmp_path)
    text = TOML.format(step="cp -R $plan_dir/. $out/app", settings="network = false")
    service = (
        '[service]\nrun = "exec sleep 9"\ndata = [\n  "app/data/",  # [all]\n  "app/dev.db",\n]\n'
    )
    plan_dir = workshop.plan(
        text + service, data__dev_dot_db="customers", data__seed_dot_csv="a,b", dev_dot_db="rows"
    )
    package = workshop.install(workshop.build(plan_dir)).path
    # The package's first_data directory holds the service's initial data.
    assert [path.name for path in (package / "first_data").rglob("*") if path.is_file()] == [
        "seed.csv"
    ]


@pytest.mark.parametrize(("plan_dir", "is_packaged"), [("habitat", True), ("", False)])
def test_key_in_config_is_packaged_only_from_a_dedicated_plan_directory(
    tmp_path: Path, plan_dir: str, is_packaged: bool
) -> None:
    """If the plan is at the top level, config/ belongs to the application and may hold real
    keys.
    """
    workshop = Workshop(tmp_path)
    text = (
        '[package]\nname = "tiny"\nversion = "1"\n[[source]]\nfolder = "."\n[steps]\n'
        'install = "touch $out/x"\n'
    )
    files = {
        f"{plan_dir}__config__server_dot_key".lstrip("_"): "secret",
        f"{plan_dir}__config__app_dot_conf".lstrip("_"): "port",
    }
    workshop.plan(
        text,
        name=f"shop/{plan_dir}",
        file="plan.toml",
        **{name.removeprefix("habitat__"): text for name, text in files.items()},
    )
    package = workshop.install(workshop.build(tmp_path / "shop")).path
    assert (package / "config/server.key").exists() == is_packaged
    assert (package / "config/app.conf").exists()


def test_secrets_in_a_tracked_env_file_are_removed_from_logs_and_package(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    workshop = Workshop(tmp_path)
    text = (
        '[package]\nname = "tiny"\nversion = "1"\n[[source]]\nfolder = "."\n[steps]\n'
        'install = "cat .e*; cp -R . $out/app"\n'
    )
    plan_dir = workshop.plan(text, _dot_env="GREETING=hello\nDB_PASSWORD=never-publish\n")
    for git_args in (["init", "-q"], ["add", ".env"]):
        subprocess.run(["git", "-C", str(plan_dir), *git_args], check=True)
    built = workshop.build(plan_dir)
    assert built.logs is not None
    logs = "".join(path.read_text() for path in built.logs.rglob("*.log"))
    # In logs, a secret value is replaced with its variable's name in brackets.
    assert "DB_PASSWORD=[DB_PASSWORD]" in logs
    assert "never-publish" not in logs + capsys.readouterr().err
    assert (workshop.install(built).path / "app/.env").read_text() == "GREETING=hello\n"
