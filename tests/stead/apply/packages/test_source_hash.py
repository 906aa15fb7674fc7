"""The hash of a plan's sources, which decides whether `stead apply` builds."""

import shutil
from functools import partial

import pytest

from builder.plan.questions import QUESTIONS_FILE, Question, render_questions
from stead.apply.packages.source_hash import Sources, read_sources
from stead.clones import run_git
from stead.files.fleet_file import parse_fleet_file
from stead.files.plan_source import PlanSource
from stead.hosts.plan_questions import require_answers
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Build
from tests.support.errors import raises_error

TARGET = "x86_64-linux"
FILES = {
    "plan.toml": """\
[package]
name = "api"
version = "1"
[build]
pass_env = ["EDITION", "https_proxy"]
[service]
run = "exec sleep 100"
""",
    "hooks/init": "#!/bin/sh\n",
    ".gitignore": "*.log\n",
    "fleet.toml": "[hosts]\n",
}


def git(directory, *arguments):
    result = run_git(directory, "-c", "user.name=A", "-c", "user.email=a@example.org", *arguments)
    assert result.ok, result


def read(directory, plan=".", target=TARGET, origin="shop"):
    document = {
        "fleet": {"name": "shop"},
        "hosts": {"localhost": ["web"]},
        "service": {"api": {"plan": plan, "roles": ["web"]}},
    }
    fleet = parse_fleet_file(document, str(directory / "fleet.toml"))
    return read_sources(fleet.plans["api"], origin, target, fleet.list_own_paths())


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


@pytest.fixture
def clone(tmp_path):
    directory = tmp_path / "first"
    for name, text in FILES.items():
        write(directory / name, text)
    git(directory, "init")
    git(directory, "add", ".")
    git(directory, "commit", "-m", "First")
    return directory


def test_another_clone_has_the_same_hash(clone, tmp_path):
    git(tmp_path, "clone", "first", "second")
    (tmp_path / "second/hooks/init").chmod(0o600)  # Its user has another umask.
    assert read(tmp_path / "second").key == read(clone).key


def test_a_revert_returns_to_the_earlier_hash(clone):
    first = read(clone).key
    write(clone / "hooks/init", "#!/bin/sh\ntrue\n")
    edited = read(clone).key
    git(clone, "commit", "-am", "Second")
    assert read(clone).key == edited != first
    git(clone, "revert", "--no-edit", "HEAD")
    assert read(clone).key == first


@pytest.mark.parametrize(
    "name", ["debug.log", "fleet.toml", "staging.toml", ".stead/shop/lock", "questions.toml"]
)
def test_ignored_files_fleet_files_and_local_state_do_not_count(clone, name):
    before = read(clone).key
    write(clone / name, "[hosts]\nh1 = []\n")
    assert read(clone).key == before


def test_a_files_presence_name_and_executable_bit_count(clone):
    keys = [read(clone).key]
    write(clone / "hooks/post-run", "")
    keys.append(read(clone).key)
    (clone / "hooks/post-run").rename(clone / "hooks/post-stop")
    keys.append(read(clone).key)
    (clone / "hooks/post-stop").chmod(0o755)
    keys.append(read(clone).key)
    assert len(set(keys)) == len(keys)


def test_the_architecture_and_passed_variables_count_but_a_proxy_does_not(clone, monkeypatch):
    before = read(clone).key
    assert read(clone, target="aarch64-linux").key != before
    monkeypatch.setenv("https_proxy", "http://127.0.0.1:1")
    assert read(clone).key == before
    monkeypatch.setenv("EDITION", "second")
    assert read(clone).key != before


def test_the_origin_counts(clone):
    assert read(clone, origin="other").key != read(clone).key


@pytest.mark.parametrize("name", ["config/app.log", "default.toml"])
def test_a_packaged_file_counts_even_if_it_is_ignored_or_resembles_a_fleet_file(clone, name):
    before = read(clone).key
    write(clone / name, "[hosts]\n")
    assert read(clone).key != before


def test_the_passed_variables_of_a_shell_plan_count(clone, monkeypatch):
    write(clone / "shell/plan.sh", "pkg_name=api\n")
    write(clone / "shell/build.toml", 'pass_env = ["EDITION"]\n')
    before = read(clone, "./shell").key
    monkeypatch.setenv("EDITION", "second")
    assert read(clone, "./shell").key != before


def test_an_ignored_file_in_a_copied_directory_changes_only_the_local_hash(clone):
    steps = '[steps]\ninstall = \'cp -r "$plan_dir/app" "$prefix"\'\n'
    write(clone / "plan.toml", FILES["plan.toml"] + steps)
    write(clone / "app/main.py", "")
    clean = read(clone)
    write(clone / "app/node_modules/.cache/left.log", "")
    write(clone / ".git/info/exclude", ".env\n.pytest_cache\nbundle.js\n")
    write(clone / "app/.pytest_cache/lastfailed", "")
    write(clone / "app/server.log", "")
    write(clone / "app/.env", "KEY=private")  # A build removes it from the package.
    assert not read(clone).local_hash
    write(clone / "app/bundle.js", "first")
    first = read(clone)
    write(clone / "app/bundle.js", "second")
    assert clean.key == first.key == read(clone).key
    assert len({clean.local_hash, first.local_hash, read(clone).local_hash}) == 3


COPYING_PLANS = [
    ("plan.toml", FILES["plan.toml"] + '[steps]\ninstall = \'cp -r "$plan_dir/app" "$out"\'\n'),
    ("plan.sh", 'pkg_name=api\ndo_install() { cp -r . "$pkg_prefix"; }\n'),
    ("plan.sh", 'pkg_name=api\ndo_install() {\n  cp -r \\\n  ./a* "$pkg_prefix"\n}\n'),
]


@pytest.mark.parametrize(("file", "text"), COPYING_PLANS)
@pytest.mark.parametrize("name", ["node_modules/a/node_modules/b/index.js", ".venv/lib/a.py"])
def test_a_change_in_copied_installed_packages_needs_a_build(clone, file, text, name):
    (clone / "plan.toml").unlink()
    write(clone / file, text)
    write(clone / "app/main.py", "")
    clean = read(clone)
    write(clone / "app" / name, "first")
    first = read(clone)
    build = Build(sources=first.key, release="a/b/1/2", keys=(), local_hash=first.local_hash)
    assert read(clone).is_source_of(build)
    assert clean.is_source_of(build)
    write(clone / "app" / name, "second")
    assert not read(clone).is_source_of(build)
    assert not read(clone).local_files  # A remote builder does not get them.


def test_a_shell_plan_counts_only_the_ignored_files_that_it_copies(clone):
    (clone / "plan.toml").unlink()
    write(clone / "plan.sh", 'pkg_name=api\ndo_install() { cp -r dist "$pkg_prefix"; }\n')
    write(clone / ".git/info/exclude", "dist\nobjects\n")
    write(clone / "objects/main.o", "")
    write(clone / "node_modules/a/index.js", "")
    assert not read(clone).local_hash
    write(clone / "dist/bundle.js", "")
    assert read(clone).local_hash


@pytest.mark.parametrize(
    ("command", "counted"),
    [
        ('cargo install --path . --root "$pkg_prefix"', []),
        ('pip install --prefix "$pkg_prefix" .', []),
        ('install -D target/debug/api "$pkg_prefix/bin/api"', ["target/debug/api"]),
    ],
)
def test_an_install_command_counts_files_but_no_directories(clone, command, counted):
    (clone / "plan.toml").unlink()
    write(clone / "plan.sh", f"pkg_name=api\ndo_install() {{\n  {command}\n}}\n")
    write(clone / ".git/info/exclude", "target\n.venv\n")
    write(clone / "target/debug/api", "")
    write(clone / ".venv/lib/a.py", "")
    assert list(read(clone).work_files) == counted


def test_only_a_shell_plan_may_write_new_files_and_locks_into_its_sources(clone):
    edits = ["server", "package-lock.json", "hooks/init"]
    write(clone / "package-lock.json", "{}")
    assert read(clone).omit_outputs(edits) == edits
    (clone / "plan.toml").rename(clone / "plan.sh")
    assert read(clone).omit_outputs(edits) == ["hooks/init"]


def test_pinning_a_download_is_no_edit_during_a_build(clone):
    before = read(clone)
    write(clone / "plan.toml", FILES["plan.toml"] + "# Pinned.\n")
    (clone / "hooks/init").unlink()
    assert before.list_edits(read(clone), with_pins=False) == ["hooks/init"]
    assert before.list_edits(read(clone)) == ["hooks/init", "plan.toml"]


def test_another_version_of_a_shipped_plan_keeps_its_release(clone, tmp_path):
    newer = shutil.copytree(clone / "hooks", tmp_path / "newer")
    write(newer / "run", "")
    old, new = (
        read_sources(PlanSource("redis", directory, is_shipped=True), "shop", TARGET, [])
        for directory in (clone / "hooks", newer)
    )
    assert old.key == new.key
    assert old.local_hash != new.local_hash


@pytest.mark.parametrize("plan", ["./missing", "./empty"])
def test_a_directory_without_a_plan_is_refused(tmp_path, plan):
    (tmp_path / "empty").mkdir()
    with raises_error("not_found", thing=str(tmp_path / plan)):
        read(tmp_path, plan)


def test_a_fleet_file_answers_a_question_about_a_variable(tmp_path):
    question = Question("MAIL_KEY is not set", "stead set MAIL_KEY", ["env.MAIL_KEY"], True)
    write(tmp_path / "habitat" / QUESTIONS_FILE, render_questions({"mail": question}))
    check = partial(require_answers, tmp_path, "production", (), command="", set_command="")
    with pytest.raises(ConflictError):
        check(provided_keys=["env.OTHER"])
    check(provided_keys=["env.MAIL_KEY"])


@pytest.mark.parametrize("name", ["default.toml", "config.schema.json"])
def test_correcting_a_generated_plan_is_no_edit_during_a_build(clone, name):
    before = read(clone)
    write(clone / name, "# Corrected.\n")
    assert before.list_edits(read(clone)) == [name]
    assert not before.list_edits(read(clone), with_pins=False)


def test_only_a_new_conda_lock_needs_no_second_build():
    def create(files):
        return Sources(files={"plan.sh": "a", **files}, settings={}, local_files={})

    locked = create({"habitat/conda.lock": "a"})
    assert create({}).gains_only_conda_lock(locked)
    assert not create({"plan.sh": "b"}).gains_only_conda_lock(locked)
    assert not create({"habitat/conda.lock": "b"}).gains_only_conda_lock(locked)
