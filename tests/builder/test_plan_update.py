"""Tests for `stead plan init --update`, which regenerates a plan written by an earlier version.

`thing=` names the input in error messages.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from click.testing import CliRunner

from builder.cli.plan import plan_init
from builder.detect.monorepo.former_plan import merge_former_values
from hart.toml import loads
from tests.support.builder.workshop import Workshop

PLAN = """\
[package]
name = "books"
version = "1.2"

[[source]]
folder = "."

[steps]
install = '''
cp -R . "$out/app"
rm -rf "$out/app/reports"
ln -s "$pkg_svc_data_path/notes.db" "$out/app/notes.db"
ln -s "$pkg_svc_data_path/reports" "$out/app/reports"
'''

[service]
run = '''
cd {{sh pkg.path}}/app
mkdir -p {{sh pkg.svc_data_path}}/reports
exec python3 app.py
'''
"""  # Adapted from the output of `plan init` at commit 6e80becf.
RELEASES = ("20260101000000", "20260102000000")


@pytest.mark.slow
def test_updated_plan_keeps_the_service_name_and_data_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Paths that the code does not mention are kept too, and both releases see the same data."""
    workshop, application = Workshop(tmp_path), tmp_path / "notes"
    (application / "habitat/hooks").mkdir(parents=True)
    (application / "app.py").write_text("import sqlite3\nsqlite3.connect('notes.db')\n")
    (application / "Procfile").write_text("web: python3 app.py\n")
    (application / "habitat/plan.toml").write_text(PLAN)
    (application / "habitat/hooks/init").write_text(
        "#!/bin/sh\nset -e\ncd {{sh pkg.path}}/app\nexec python3 old.py\n"
    )
    # Build the old plan, and store data as its service would.
    packages = [workshop.install(workshop.build(application, release=RELEASES[0]))]
    data = workshop.root.service("books") / "data"
    (data / "reports").mkdir(parents=True)
    for name in ("notes.db", "reports/may"):
        (data / name).write_text(f"stored in {name}")
    # Regenerate the plan. It must keep the name "books", although the directory is "notes".
    monkeypatch.chdir(application)
    CliRunner().invoke(
        plan_init,
        ["--update", "--no-run", "--host-runtime"],
        standalone_mode=False,
        catch_exceptions=False,
    )
    plan = loads((application / "habitat/plan.toml").read_text(), thing="plan.toml")
    assert (plan["package"]["version"], plan["service"]["data"]) == (
        "1.2",
        ["app/notes.db", "app/reports/"],
    )
    assert (application / "habitat/plan.toml.bak").read_text() == PLAN
    assert not (application / "habitat/hooks/init").exists(), "the new plan has no release command"
    packages.append(workshop.install(workshop.build(application, release=RELEASES[1])))
    for package in packages:
        assert [
            (package.path / "app" / name).read_text() for name in ("notes.db", "reports/may")
        ] == [
            "stored in notes.db",
            "stored in reports/may",
        ]


def test_existing_configuration_values_are_merged_into_new_defaults() -> None:
    """Environment variables are kept even if the new defaults omit them or comment them out."""
    new = (
        'port = 8080  # app.py:1\ntitle = "new"\n\n[env]  # others, too\n# TOKEN = ""  # app.py:2\n'
    )
    former = {
        "port": 8080,
        "title": "ours",
        "gone": 1,
        "env": {"TOKEN": "t", "MORE": "m"},
        "db": {"host": "h"},
    }
    text, dropped_keys = merge_former_values(new, former)
    assert text == (
        'port = 8080  # app.py:1\ntitle = "ours"\n\n[env]  # others, too\nTOKEN = "t"\nMORE = "m"\n'
    )
    assert dropped_keys == ["db.host", "gone"]
