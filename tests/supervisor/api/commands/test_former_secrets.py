"""A supervisor knows only the secrets of its own time, so it cannot hide a former one in an old
line of a log.
"""

from __future__ import annotations

from hart.root import Root
from supervisor.api.commands.monitoring.reading import WITHHELD_NOTICE, make_line_redactor
from supervisor.base import clock
from supervisor.holder.log_writer import format_timestamp
from supervisor.service.logs.line import parse_log_lines
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_old_lines_are_withheld_from_others_once_a_secret_was_replaced(tmp_path):
    root = Root(tmp_path)
    lay_package(root, "t/web/1.0/20260101000000")

    def logged(text):
        return next(parse_log_lines([format_timestamp(clock.wall()) + text + b"\n"], "run"))

    def shown(line):
        return (
            make_line_redactor(host.inside.services["web"])(line).decode().partition(" ")[2].strip()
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
        old = logged(b"with first-secret at postgres://ann:other@db")
        restart()
        assert shown(old) == "with *** at postgres://ann:***@db"
        assert (
            host.stead(
                "config", "apply", "--secret", "web.default", "word", stdin="second-secret"
            ).returncode
            == 0
        )
        restart()
        assert (shown(old), shown(logged(b"with second-secret"))) == (WITHHELD_NOTICE, "with ***")
