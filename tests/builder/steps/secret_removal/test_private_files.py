"""Secrets that a step copies with the whole folder of the application."""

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


def packaged(workshop: Workshop, file: str, step: str, settings: str) -> set[str]:
    """The application's files in the package. Git tracks `.npmrc` and `.yarnrc.yml`."""
    text = (TOML if file == "plan.toml" else SHELL).format(step=step, settings=settings)
    more = {"build_dot_toml": settings} if file == "plan.sh" else {}
    folder = workshop.plan(text, file=file, **FILES, **more)
    subprocess.run(["git", "-C", str(folder), "init", "-q"], check=True)
    subprocess.run(["git", "-C", str(folder), "add", ".npmrc", ".yarnrc.yml"], check=True)
    app = workshop.install(workshop.build(folder)).path / "app"
    return {str(path.relative_to(app)) for path in app.rglob("*") if path.is_file()} - {
        file,
        "build.toml",
    }


@pytest.mark.parametrize("settings", ["network = false", ""])
@pytest.mark.parametrize("file", ["plan.toml", "plan.sh"])
def test_a_copy_of_the_whole_folder_has_no_secrets(
    tmp_path: Path, file: str, settings: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """In the sandbox of today's plans and in that of older ones. What a step makes stays whatever
    its name is.
    """
    step = "cp -R $FOLDER/. $OUT/app; echo own >$OUT/app/own.key"
    folder, out = ("plan_dir", "out") if file == "plan.toml" else ("PLAN_CONTEXT", "pkg_prefix")
    found = packaged(
        Workshop(tmp_path), file, step.replace("FOLDER", folder).replace("OUT", out), settings
    )
    assert found == {"page.html", "own.key", ".yarnrc.yml"}
    said = capsys.readouterr().err
    assert "excluded: " in said
    assert "certs/server.key" in said
    assert "excluded from the package: .npmrc (credentials)" in said


def test_a_step_that_names_a_file_gets_it(tmp_path: Path) -> None:
    """Itself, its kind, or the folder of a database."""
    step = "mkdir $out/app; cp $plan_dir/certs/*.key $plan_dir/dev.db $out/app"
    assert packaged(Workshop(tmp_path), "plan.toml", step, "network = false") == {
        "server.key",
        "dev.db",
    }


def test_a_service_does_not_begin_with_the_database_of_a_developer(tmp_path: Path) -> None:
    """`data` names what the service writes, not what the package is to have."""
    workshop = Workshop(tmp_path)
    text = TOML.format(step="cp -R $plan_dir/. $out/app", settings="network = false")
    service = (
        '[service]\nrun = "exec sleep 9"\ndata = [\n  "app/data/",  # [all]\n  "app/dev.db",\n]\n'
    )
    folder = workshop.plan(
        text + service, data__dev_dot_db="customers", data__seed_dot_csv="a,b", dev_dot_db="rows"
    )
    package = workshop.install(workshop.build(folder)).path
    assert [path.name for path in (package / "first_data").rglob("*") if path.is_file()] == [
        "seed.csv"
    ]


@pytest.mark.parametrize(("folder", "there"), [("habitat", True), ("", False)])
def test_templates_of_a_plan_are_wanted_and_keys_of_an_application_are_not(
    tmp_path: Path, folder: str, there: bool
) -> None:
    """A plan in the application's own folder has the application's `config` as its templates, which
    may have keys.
    """
    workshop = Workshop(tmp_path)
    text = (
        '[package]\nname = "tiny"\nversion = "1"\n[[source]]\nfolder = "."\n[steps]\n'
        'install = "touch $out/x"\n'
    )
    files = {
        f"{folder}__config__server_dot_key".lstrip("_"): "secret",
        f"{folder}__config__app_dot_conf".lstrip("_"): "port",
    }
    workshop.plan(
        text,
        name=f"shop/{folder}",
        file="plan.toml",
        **{name.removeprefix("habitat__"): text for name, text in files.items()},
    )
    package = workshop.install(workshop.build(tmp_path / "shop")).path
    assert (package / "config/server.key").exists() == there
    assert (package / "config/app.conf").exists()


def test_no_log_has_the_secrets_of_a_file_that_git_tracks(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """A step sees the file, and may print it. The service reads what is left of it."""
    workshop = Workshop(tmp_path)
    text = (
        '[package]\nname = "tiny"\nversion = "1"\n[[source]]\nfolder = "."\n[steps]\n'
        'install = "cat .e*; cp -R . $out/app"\n'
    )
    folder = workshop.plan(text, _dot_env="GREETING=hello\nDB_PASSWORD=never-publish\n")
    for words in (["init", "-q"], ["add", ".env"]):
        subprocess.run(["git", "-C", str(folder), *words], check=True)
    built = workshop.build(folder)
    assert built.logs is not None
    logs = "".join(path.read_text() for path in built.logs.rglob("*.log"))
    assert "DB_PASSWORD=[DB_PASSWORD]" in logs
    assert "never-publish" not in logs + capsys.readouterr().err
    assert (workshop.install(built).path / "app/.env").read_text() == "GREETING=hello\n"
