"""Tests that packages written for Chef Habitat 1.6 behave the same or produce a warning."""

import pytest

from hart.root import Root
from supervisor.model.template_rendering import other_version, templates
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, install_package
from tests.support.supervisor.simulated_supervisor import simulated

pytestmark = pytest.mark.slow
# The `~` on line 2 strips the preceding newline, which joins the setting to the comment.
LINE_JOINING_TEMPLATE = "# A comment.\n{{~#if cfg.word}}\nrequirepass x\n{{~/if}}\n"


def test_load_runs_legacy_health_hook_and_warns_about_joined_template_lines(tmp_path):
    root = Root(tmp_path / "root")
    files = {
        "hooks/health_check": "#!/bin/sh\n",
        "service.toml": "",
        "config/a.conf": LINE_JOINING_TEMPLATE,
    }
    install_package(
        root, "t/web/1.0/20260101000000", files=files, metafiles={"TEMPLATES": "lenient"}
    )
    with simulated(root) as host:
        result = host.stead("svc", "load", "t/web")
        assert result.returncode == 0, result.stderr
        assert "config/a.conf:2" in result.stderr
        host.until("the hook has run", lambda: host.start_times("web", "health-check"))


def test_command_line_value_is_converted_to_type_of_its_default(tmp_path):
    root = Root(tmp_path / "root")
    files = {
        "default.toml": DEFAULT_TOML + 'debug = true\ndeny = ["a"]\n',
        "config/words": "{{toJson cfg.debug}} {{toJson cfg.deny}}",
        "service.toml": "",
    }
    install_package(root, "t/web/1.0/20260101000000", files=files)
    with simulated(root) as host:
        host.load("t/web")
        result = host.stead("config", "apply", "web", "debug=False", 'deny=["a","b"]')
        assert result.returncode == 0, result.stderr
        rendered = (root.service("web") / "config/words").read_text()
        assert "".join(rendered.split()) == 'false["a","b"]'


def test_an_upgrade_that_recognizes_an_old_hook_name_restarts_nothing(tmp_path, monkeypatch):
    root = Root(tmp_path / "root")
    install_package(root, "t/web/1.0/20260101000000", files={"hooks/post_run": "#!/bin/sh\n"})
    with simulated(root) as host:
        # Load the service as an older Stead version that ignored the name `post_run`.
        with monkeypatch.context() as older_version:
            older_version.setattr(templates, "LEGACY_HOOKS", {})
            older_version.setattr(other_version, "build", lambda: "older")
            pid = host.load("t/web")["pid"]
        host.kill_supervisor()
        host.wait(30)
        assert host.service_status("web")["pid"] == pid
        assert (root.service("web") / "hooks/post-run").exists()
