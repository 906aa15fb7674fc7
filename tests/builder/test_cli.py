"""Tests for the commands `stead plan init`, `plan check`, `plan render` and `pkg build`.

For `plan render`, -p prints the result, -n writes no file, -u names the user's configuration and -m
names the mock data. For `plan init`, -m creates a minimal plan.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from builder.cli import package, plan, plan_check
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from steadlib.errors import ConflictError, UsageError
from tests.support.builder.shared_caches import share_downloads
from tests.support.errors import raises_error


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in (
        "STEAD_ORIGIN",
        "HAB_ORIGIN",
        "STEAD_DEPOT_URL",
        "HAB_BLDR_URL",
        "SOURCE_DATE_EPOCH",
        "STEAD_KEYS",
        "HAB_CACHE_KEY_PATH",
    ):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    monkeypatch.chdir(tmp_path)
    keys = KeyCache(tmp_path / "root/cache/keys")
    keys.path.mkdir(parents=True, mode=0o700)
    keys.store_pair(generate_signing_pair("acme", "20260101000000"))
    return tmp_path


def run(command: str, *args: str) -> Result:
    result = CliRunner().invoke(
        (vars(plan) | vars(plan_check) | vars(package))[command],
        args,
        standalone_mode=False,
        catch_exceptions=False,
    )
    assert isinstance(result, Result)
    return result


@pytest.mark.parametrize(
    "options", [(), ("--minimal",), ("--sh",), ("--sh", "-m"), ("--origin", "acme")]
)
def test_generated_plan_passes_the_check_and_builds_unmodified(
    home: Path, options: tuple[str, ...]
) -> None:
    """This is the README's example."""
    run("plan_init", "hello", *options)
    checked = run("plan_check", "hello", "--json")
    findings = json.loads(checked.stdout)["findings"]
    assert [entry for entry in findings if entry["severity"] == "error"] == []
    if "--sh" not in options:
        assert findings == []
    built = json.loads(
        run("build", "hello", "--origin", "acme", "--json", "--release", "20260101000000").stdout
    )
    assert built["ident"] == "acme/hello/0.1.0/20260101000000"
    assert built["relocatable"] is True
    assert Path(built["artifact"]).stat().st_size == built["artifact_size"]
    assert (
        Path(built["result"]) == home / "results/acme-hello-0.1.0-20260101000000-x86_64-linux.hart"
    )
    assert (
        (home / "results/last_build.env")
        .read_text()
        .startswith("pkg_origin=acme\npkg_name=hello\n")
    )


def test_init_never_overwrites(home: Path) -> None:
    """An existing plan is an error. Any other existing file is kept and reported."""
    (home / "hello").mkdir()
    (home / "hello/default.toml").write_text("mine = 1\n")
    report = json.loads(run("plan_init", "hello", "--json").stdout)
    assert report["kept"] == ["hello/default.toml"]
    assert (home / "hello/default.toml").read_text() == "mine = 1\n"
    with pytest.raises(ConflictError):
        run("plan_init", "hello")


def test_init_without_a_name_makes_a_habitat_folder(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The package is named after the current directory."""
    (home / "shop").mkdir()
    monkeypatch.chdir(home / "shop")
    run("plan_init")
    assert 'name = "shop"' in (home / "shop/habitat/plan.toml").read_text()
    assert json.loads(run("plan_check", "--json").stdout)["ok"]


@pytest.mark.slow
@pytest.mark.network
def test_static_site_builds_with_or_without_a_plan(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a plan, `pkg build` detects the application as `plan init` does, but writes no
    plan.
    """
    root = Root(home / "root")
    share_downloads(root.sources)
    (home / "shop").mkdir()
    (home / "shop/index.html").write_text("<h1>Shop</h1>\n")
    monkeypatch.chdir(home / "shop")
    built = json.loads(run("build", "--origin", "acme", "--json").stdout)
    assert built["ident"].startswith("acme/shop/0.1.0/")
    assert sorted(path.name for path in (home / "shop").iterdir()) == [
        "conda.lock",
        "index.html",
        "results",
    ]
    report = json.loads(run("plan_init", "--json").stdout)
    assert report["written"] == [
        "habitat/plan.toml",
        "habitat/default.toml",
        "habitat/config.schema.json",
    ]
    assert report["findings"][0] == {
        "what": "static site",
        "file": "index.html",
        "key": "",
        "guessed": False,
        "seen": False,
        "skipped": False,
    }
    assert json.loads(run("plan_check", "--json").stdout)["findings"] == []
    # A change in an ignored directory does not trigger a rebuild.
    run("build", "--origin", "acme", "--if-changed")
    (home / "shop/node_modules").mkdir()
    (home / "shop/node_modules/a.js").touch()
    assert (
        json.loads(run("build", "--origin", "acme", "--if-changed", "--json").stdout)["built"]
        is False
    )


@pytest.mark.slow
def test_each_process_of_a_procfile_can_have_a_plan(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (home / "shop").mkdir()
    (home / "shop/jobs.py").write_text("while True:\n    input()\n")
    (home / "shop/Procfile").write_text("web: python jobs.py --web\nworker: python jobs.py\n")
    monkeypatch.chdir(home / "shop")
    run("plan_init")
    run("plan_init", "--host-runtime", "--process", "worker")
    built = json.loads(run("build", "habitat/worker", "--origin", "acme", "--json").stdout)
    assert built["ident"].startswith("acme/shop-worker/")


@pytest.mark.parametrize("args", [("a b",), ("x", "--origin", "Not Valid"), ("x/y z",)])
def test_init_rejects_invalid_names_before_writing_files(home: Path, args: tuple[str, ...]) -> None:
    before = sorted(home.rglob("*"))
    with pytest.raises(UsageError):
        run("plan_init", *args)
    assert sorted(home.rglob("*")) == before


def test_check_shows_all_problems_and_exits_3(home: Path) -> None:
    (home / "p/config").mkdir(parents=True)
    (home / "p/plan.toml").write_text('[package]\nnmae = "x"\nversion = "1"\n')
    (home / "p/default.toml").write_text("a = \n")
    (home / "p/config/x").write_text("{{#if}}\n")
    result = run("plan_check", "p")
    assert result.return_value == 3  # The exit code for invalid input.
    locations = [line.split(": ")[1] for line in result.stdout.splitlines()]
    # The misspelled `name` is reported as both a missing key and an unknown key.
    assert locations == ["plan.toml:1", "plan.toml:2", "default.toml:1", "config/x:1"]
    assert json.loads(run("plan_check", "p", "--json").stdout)["ok"] is False


def test_render_uses_the_plans_own_defaults(home: Path) -> None:
    """User values override defaults, and mock data overrides both.

    Rendering is strict by default.
    """
    (home / "p/config").mkdir(parents=True)
    (home / "p/plan.toml").touch()
    (home / "p/default.toml").write_text("port = 1\nhost = 'a'\n")
    (home / "p/config/web.conf").write_text("{{cfg.host}}:{{cfg.port}} {{pkg.name}}\n")
    (home / "user.toml").write_text("port = 2\n")
    (home / "mock.json").write_text('{"pkg": {"name": "web"}}')
    result = run(
        "plan_render", "p/config/web.conf", "-u", "user.toml", "-m", "mock.json", "-p", "-q"
    )
    assert result.stdout == "a:2 web\n"
    assert (home / "results/web.conf").read_text() == "a:2 web\n"
    # The plan is empty, so without mock data pkg.name is undefined.
    with raises_error("undefined_template_name", expression="pkg.name"):
        run("plan_render", "p/config/web.conf", "-n")
    assert run("plan_render", "p/config/web.conf", "-n", "-p", "--lenient").stdout == "a:1 \n"


def test_render_supplies_example_values_for_supervisor_variables(home: Path) -> None:
    """Users should not have to write mock data just to render a path."""
    run("plan_init", "web", "--origin", "acme")
    (home / "web/hooks").mkdir()
    (home / "web/hooks/init").write_bytes(
        b"\xef\xbb\xbf#!/bin/sh\r\n"
        b"echo {{sh pkg.svc_data_path}} {{#each svc.members as |m|}}{{sh m.sys.ip}}{{/each}}\r\n"
    )
    assert (
        run("plan_render", "web/hooks/init", "-n", "-p").stdout
        == "#!/bin/sh\necho /hab/svc/web/data 127.0.0.1\n"
    )


def test_render_knows_the_variables_of_a_plan_sh(home: Path) -> None:
    (home / "p").mkdir()
    (home / "p/plan.sh").write_text("pkg_name=web\npkg_version=1.2\npkg_origin=acme\n")
    (home / "p/x").write_text("{{pkg.name}} {{pkg.version}} {{sys.hostname}} {{cfg.none}}\n")
    # For a plan.sh, the undefined cfg.none renders as an empty string.
    assert run("plan_render", "p/x", "-n", "-p").stdout == "web 1.2 localhost \n"


def test_check_reads_the_build_settings_of_a_plan_sh(home: Path) -> None:
    """Otherwise the error would not surface until the build."""
    (home / "p").mkdir()
    (home / "p/plan.sh").write_text("pkg_name=web\npkg_version=1.2\npkg_origin=acme\n")
    # In build.toml, the keys belong at the top level.
    (home / "p/build.toml").write_text("[build]\nnetwork = true\n")
    result = run("plan_check", "p")
    assert result.return_value == 3  # The exit code for invalid input.
    assert "build.toml:1: unknown key 'build'" in result.stdout


def test_render_with_n_option_writes_no_file(home: Path) -> None:
    (home / "t").write_text("x\n")
    assert run("plan_render", "t", "-n", "-p").stdout == "x\n"
    assert not (home / "results").exists()


@pytest.mark.parametrize("mock", ["[1]", "{", "nothing"])
def test_render_rejects_mock_data_that_is_not_a_json_object(home: Path, mock: str) -> None:
    (home / "t").write_text("x\n")
    (home / "m.json").write_text(mock)
    with raises_error("format", thing="m.json"):
        run("plan_render", "t", "-m", "m.json")


def test_if_changed_reports_the_reused_artifact(home: Path) -> None:
    run("plan_init", "hello", "-m")
    first = json.loads(run("build", "hello", "--origin", "acme", "--if-changed", "--json").stdout)
    second = json.loads(run("build", "hello", "--origin", "acme", "--if-changed", "--json").stdout)
    assert (first["built"], second["built"]) == (True, False)
    assert second["artifact"] == first["artifact"]


@pytest.mark.slow
def test_higher_compression_level_rebuilds_a_smaller_artifact(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run("plan_init", "hello", "-m")
    (home / "hello" / "config").mkdir(exist_ok=True)
    (home / "hello" / "config" / "large.txt").write_text(
        # The numbers repeat after 10,007 lines, which leaves room for better compression.
        "".join(f"{number * 7919 % 10007}\n" for number in range(20_000))
    )
    command = ("build", "hello", "--origin", "acme", "--format=habitat", "--if-changed", "--json")
    default_build = json.loads(run(*command).stdout)
    monkeypatch.setenv("HAB_HART_COMPRESSION_LEVEL", "6")
    smaller = json.loads(run(*command).stdout)
    assert smaller["built"]
    assert smaller["artifact_size"] < 0.95 * default_build["artifact_size"]
