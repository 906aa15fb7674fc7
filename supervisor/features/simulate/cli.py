"""The `stead simulate` command."""

from __future__ import annotations

from typing import Any

import click

from steadlib.cli import declare
from steadlib.cli.console import show_fields, show_json, show_lines
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.messages import to_plain
from supervisor.cli.rollouts.rollout import config_option, parse_target, release_option
from supervisor.cli.setting_options import build_request_fields, policy_options
from supervisor.client.sending import send
from supervisor.features.simulate.messages import RehearsalSummary, RehearseRollout


@declare.command(
    "simulate",
    "Simulate a rollout without changing anything",
    section=declare.Section.FLEET,
    scope="ring",
    synonyms="dry-run",
)
@click.argument("group")
@root_option
@release_option
@config_option
@click.option(
    "--inject",
    multiple=True,
    metavar="FAULT",
    help=(
        "Fault to inject: fails=crash, fails=sickens:30@HOST, dies=HOST, silent=HOST, "
        "slow=HOST:60. May be repeated."
    ),
)
@click.option(
    "--runs",
    type=click.IntRange(1, 100),
    default=20,
    metavar="N",
    help="Number of runs, each with a different seed [default: 20].",
)
@click.option(
    "--seed", type=click.IntRange(min=0), metavar="N", help="Simulate only the run with this seed."
)
@policy_options
@json_option
def simulate(
    group: str,
    root: str | None,
    release: str | None,
    config: int | None,
    as_json: bool,
    **options: Any,
) -> None:
    """Simulate a rollout from the group's current state without changing anything.

    The simulation uses the same rules as a real rollout, and the startup times observed so far. It
    reports the result, the duration, the lowest number of members in service, whether the rollout
    would wait for an operator, and the events of the worst run.

    \b
    Examples:
      stead simulate web.default --release me/web/1.2.0 --max-unavailable 2
      stead simulate web.default --release me/web/1.2.0 --inject dies=h3
    """
    release, config = parse_target(release, config)
    if not release and config is None:
        raise UsageError(
            "simulate",
            "needs a release or a configuration",
            next=f"stead simulate {group} --release IDENT, or --config VERSION",
        )
    reply = send(
        root,
        RehearseRollout(
            group=group, release=release, config=config, **build_request_fields(options)
        ),
    )
    if as_json:
        show_json(reply)
        return
    show_simulation(reply)


def show_simulation(summary: RehearsalSummary) -> None:
    """Print the results of all simulated runs, followed by the events of the worst run."""
    # The stored keys "story" and "length_s" hold these events and the range of durations.
    fields = {
        key: value for key, value in to_plain(summary).items() if key not in ("story", "length_s")
    }
    if summary.duration_range_s:
        shortest_s, longest_s = summary.duration_range_s[0], summary.duration_range_s[1]
        fields["takes"] = f"{shortest_s:g} to {longest_s:g} s"
    else:
        fields["takes"] = "no run finished"
    show_fields(fields, as_json=False)
    show_lines(summary.worst_run_log)
