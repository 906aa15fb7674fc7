"""Tests for applying configuration, binds and manually edited spec files, in virtual time.

A bind is a dependency on another service group, whose exported values templates can use. A spec
file says which package a service should run.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConfigError, FormatError, TemplateError
from tests.support.errors import raises_error
from tests.support.supervisor.real_supervisor import RECONFIGURE, config_template, install_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB = "t/web/1.0/20260101000000"
SCHEMA = """{"type": "object", "properties": {
  "word": {"type": "string", "maxLength": 8}, "crash": {"type": "boolean"}, "stubborn": {"type": "boolean"},
  "python": {"type": "string"}, "password": {"type": "string", "secret": true}, "optional": {"type": "string"}}}"""  # noqa: E501


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def test_config_change_reloads_with_reconfigure_hook_and_restarts_without(
    root: Root,
) -> None:
    """The command returns once the service has acted on the change."""
    install_package(root, WEB, files={"hooks/reconfigure": RECONFIGURE})
    install_package(root, "t/api/1.0/20260101000000")
    with simulated(root) as host:
        web_pid, api_pid = host.load("t/web")["pid"], host.load("t/api")["pid"]
        assert (
            host.apply("web.default", 1, 'word = "second"\n')["effects"][0]["effect"]
            == "reconfigure"
        )
        host.until(
            "web has reloaded", lambda: host.recorded_events("web") == ["start first", "hup second"]
        )
        assert host.service_status("web")["pid"] == web_pid
        assert (
            host.apply("api.default", 1, 'word = "second"\n')["effects"][0]["effect"] == "restart"
        )
        assert host.recorded_events("api") == ["start first", "term", "start second"]
        assert host.service_status("api")["pid"] != api_pid
        unchanged = host.apply("api.default", 2, 'word = "second"\n')
        assert unchanged["effects"][0]["effect"] == "nothing"


def test_bad_configuration_is_refused_and_nothing_changes(root: Root) -> None:
    """Syntax, schema and template errors and stale versions keep the process and its version."""
    template = config_template(
        ', "extra": {{#if (lookup cfg '
        '"optional")}}"{{cfg.optional}}{{cfg.missing}}"{{else}}1{{/if}}'
    )
    install_package(
        root, WEB, files={"config.schema.json": SCHEMA, "config/service.json": template}
    )
    with simulated(root) as host:
        pid = host.load("t/web")["pid"]
        host.apply("web.default", 5, 'word = "ok"\n')
        pid = host.service_status("web")["pid"]
        for text, error, expected_text in [
            ("word = ", FormatError, "line 1"),
            # The error suggests the correct key.
            ('wrod = "x"\n', ConfigError, "word"),
            ('word = "much too long"\n', ConfigError, "word"),
            # Setting `optional` makes the template use the undefined key `missing`.
            ('optional = "x"\n', TemplateError, "missing"),
            ("more = {deep = [1.0, nan]}\n", ConfigError, "more.deep.1"),  # NaN is not allowed.
        ]:
            with pytest.raises(error) as caught:
                host.apply("web.default", 6, text)
            assert expected_text.lower() in f"{caught.value} {caught.value.next}".lower()
        with raises_error("conflict", thing="configuration 5 of web.default", current=5):
            host.apply("web.default", 5, 'word = "no"\n')
        response = host.send_command("config show", target="web.default")
        assert (response["version"], response["config"]["word"]) == (5, "ok")
        assert (host.service_status("web")["pid"], host.service_status("web")["degraded"]) == (
            pid,
            None,
        )


def test_config_show_names_each_layer_and_hides_secrets(
    root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HAB_WEB", "stubborn = true")
    install_package(root, WEB, files={"config.schema.json": SCHEMA})
    root.user_config("web").parent.mkdir(parents=True)
    root.user_config("web").write_text('password = "hunter2"\n')
    with simulated(root) as host:
        host.apply("web.default", 1, 'word = "early"\n')
        host.load("t/web")
        response = host.send_command("config show", target="web")
        assert response["origins"]["word"] == "version 1 of web.default"
        assert response["origins"]["stubborn"] == "environment"
        assert response["origins"]["crash"] == "package"
        assert response["origins"]["password"].endswith("user.toml")
        assert "hunter2" not in str(response)
        assert (
            host.send_command("config show", target="t/web", reveal=True)["config"]["password"]
            == "hunter2"
        )
        dry_run = host.apply("web.default", 2, 'word = "x"\npassword = "other"\n', dry_run=True)
        assert {change["key"] for change in dry_run["effects"][0]["changed"]} == {
            "word",
            "password",
        }
        assert "other" not in str(dry_run)
        assert host.send_command("config show", target="web")["version"] == 1


def test_service_waits_for_bind_and_survives_restart_of_bound_service(root: Root) -> None:
    template = config_template(', "redis": "{{bind.redis.first.cfg.word}}"')
    install_package(
        root, WEB, files={"config/service.json": template}, metafiles={"BINDS": "redis=word\n"}
    )
    install_package(root, "t/redis/1.0/20260101000000", metafiles={"EXPORTS": "word=word\n"})
    with simulated(root) as host:
        with pytest.raises(ConfigError, match="needs the bind redis"):
            host.load("t/web")
        host.load("t/web", wait_s=0, binds=["redis:redis.default"])
        host.until(
            "web waits for redis",
            lambda: "no host runs redis.default" in host.service_status("web")["because"],
        )
        redis_pid = host.load("t/redis")["pid"]
        web_pid = host.until_state("web", "ready")["pid"]
        # A crash of the bound service does not restart its client.
        host.exit("redis", signal=9)
        host.until_restarted("redis", redis_pid)
        host.until(
            "web is no longer degraded", lambda: host.service_status("web")["degraded"] is None
        )
        assert host.service_status("web")["pid"] == web_pid
        # A changed export does.
        host.apply("redis.default", 1, 'word = "moved"\n')
        host.until(
            "web has restarted with the new export",
            lambda: (
                host.service_status("web")["pid"] != web_pid
                and host.service_status("web")["state"] == "ready"
            ),
        )
        assert '"redis": "moved"' in (root.service("web") / "config" / "service.json").read_text()
        # Without the bound service, the client is degraded but keeps running.
        host.send_command("stop", name="redis")
        host.until(
            "web reports the lost bind",
            lambda: "redis.default" in (host.service_status("web")["degraded"] or ""),
        )
        assert host.service_status("web")["state"] == "ready"


def test_manual_spec_file_edits_take_effect(root: Root) -> None:
    """A corrupt file is reported and otherwise ignored."""
    install_package(root, WEB)
    with simulated(root) as host:
        specs = root.sup / "specs"
        specs.mkdir(exist_ok=True)
        (specs / "web.spec").write_text('ident = "t/web"\n')
        pid = host.until_listed("web", "ready")["pid"]
        (specs / "web.spec").write_text('ident = "t/we')
        host.until(
            "the error is reported",
            lambda: "spec file is ignored" in host.service_status("web")["because"],
        )
        assert host.service_status("web")["pid"] == pid
        (specs / "web.spec").write_text('ident = "t/web"\nchannel = "dev"\n')
        host.until("the edit is applied", lambda: host.service_status("web")["channel"] == "dev")
        assert host.service_status("web")["pid"] == pid
        (specs / "web.spec").unlink()
        host.until("the service is unloaded", lambda: host.send_command("status") == [])
        assert host.recorded_events("web") == ["start first", "term"]
