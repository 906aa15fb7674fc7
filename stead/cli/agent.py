"""The `stead agent` command, which commands start on each host over SSH."""

import os

import click

from steadlib.cli import declare
from supervisor.features.projects.services import ARCHIVER_SUFFIX


@declare.command("agent", "Run the host-side agent for commands that use SSH", hidden=True)
@click.option("--builder", is_flag=True, help="Only run builds, which does not require root.")
@click.option(
    "--backup-job", "job", metavar="SERVICE", help="Run as the named backup job or archiver."
)
@click.option(
    "--test", is_flag=True, help="With --backup-job, run a restore test even if none is due."
)
@click.option("--first", is_flag=True, help="With --backup-job, skip data that has a backup.")
@click.option("--read-only", is_flag=True, help="Only respond to the queries of a dry run.")
def agent(
    job: str | None,
    *,
    builder: bool,
    test: bool,
    first: bool,
    read_only: bool,
) -> None:
    """Run operations for commands such as `stead apply`, which start this over SSH."""
    if not builder:
        os.environ["STEAD_ROOT"] = "/hab"
        os.environ["PATH"] = f"{os.environ.get('PATH', '/usr/bin:/bin')}:/usr/sbin:/sbin"
        os.umask(0o022)
        os.chdir("/")
    # The archiver runs permanently, so each mode imports only what it needs.
    if job is not None and job.endswith(ARCHIVER_SUFFIX):
        from stead.agent.unconverted.archiver import run_archiver

        run_archiver(job.removesuffix(ARCHIVER_SUFFIX))
    elif job is not None:
        from stead.agent.unconverted import backup_job

        backup_job.run_job(job.removesuffix("-backup"), test=test, only_first=first)
    else:
        from stead.agent import supervisor_setup
        from stead.agent.channel import Channel
        from stead.agent.main import serve

        serve(
            Channel(), "" if builder else supervisor_setup.ensure_host_id(), is_read_only=read_only
        )
