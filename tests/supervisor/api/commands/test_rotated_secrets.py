"""Tests of log redaction after a secret is rotated.

A restarted supervisor no longer knows the old secret and cannot redact it, so it withholds old log
lines entirely.
"""

from __future__ import annotations

import pytest

from hart.root import Root
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.api.commands.services.reading import WITHHELD_NOTICE, make_line_redactor
from supervisor.base import clock
from supervisor.holder.log_writer import format_timestamp
from supervisor.model.secrets import reader
from supervisor.service.logs.line import parse_log_lines
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_old_log_lines_are_withheld_after_a_secret_is_rotated(tmp_path):
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")

    def make_log_line(text):
        return next(parse_log_lines([format_timestamp(clock.wall()) + text + b"\n"], "run"))

    def redact(line):
        return (
            make_line_redactor(host.internals.services["web"])(line)
            .decode()
            .partition(" ")[2]
            .strip()
        )

    def restart():
        host.wait(5)
        host.kill_supervisor()
        host.wait(5)

    with simulated(root, in_ring=True) as host:
        host.load("t/web")
        assert (
            host.stead(
                "config", "apply", "--secret", "web.default", "word", stdin="first-secret"
            ).returncode
            == 0
        )
        old_line = make_log_line(b"with first-secret at postgres://ann:other@db")
        restart()
        assert redact(old_line) == "with *** at postgres://ann:***@db"
        assert (
            host.stead(
                "config", "apply", "--secret", "web.default", "word", stdin="second-secret"
            ).returncode
            == 0
        )
        restart()
        assert (redact(old_line), redact(make_log_line(b"with second-secret"))) == (
            WITHHELD_NOTICE,
            "with ***",
        )


@pytest.mark.parametrize("change", ["rotate twice", "remove", "overflow"])
def test_a_secret_that_is_no_longer_used_stays_hidden(tmp_path, monkeypatch, change):
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")
    if change == "overflow":
        monkeypatch.setattr(reader, "MAX_FORMER_TEXTS", 0)

    def apply(*arguments, stdin):
        assert host.stead("config", "apply", *arguments, stdin=stdin).returncode == 0
        host.wait(120)

    with simulated(root, in_ring=True) as host:
        host.load("t/web")
        apply("--secret", "web.default", "word", stdin="first-secret")
        raw = format_timestamp(clock.wall()) + b"with first-secret\n"
        line = next(parse_log_lines([raw], "run"))
        host.wait(1)

        if change == "remove":
            apply("web.default", "-", stdin='word = "plain"\n')
        else:
            apply("--secret", "web.default", "word", stdin="second-secret")
            apply("--secret", "web.default", "word", stdin="third-secret")

        shown = make_line_redactor(host.internals.services["web"])(line).decode()
        expected = WITHHELD_NOTICE if change == "overflow" else "with ***"
        assert shown.partition(" ")[2].strip() == expected


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_secret_stays_hidden_after_its_configuration_has_left_the_history(
    tmp_path, is_sealed, restarts
):
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")

    def apply(*arguments, stdin):
        assert host.stead("config", "apply", *arguments, stdin=stdin).returncode == 0
        host.wait(5)

    def show(text):
        line = next(parse_log_lines([format_timestamp(clock.wall()) + text], "run"))
        return lambda: make_line_redactor(host.internals.services["web"])(line).decode()

    with simulated(root, in_ring=True) as host:
        host.load("t/web")
        if is_sealed:
            apply("--secret", "web.default", "word", stdin="first-secret")
        else:  # Only administrators may see a value that no schema declares.
            apply("web.default", "-", stdin='word = "first-secret"\n')
        show_old_line = show(b"with first-secret\n")
        assert "first-secret" not in show_old_line()

        for number in range(RING_CONFIG_KEPT):
            apply("web.default", "-", stdin=f'word = "plain-{number}"\n')
        if restarts:
            host.kill_supervisor()
            host.wait(5)

        assert "first-secret" not in show_old_line()
        assert "is listening" in show(b"is listening\n")()
