"""A sample package for tests of jobs, which run to completion instead of being restarted."""

from __future__ import annotations

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package

JOB = "t/job/1.0/20260101000000"
# The job records each run in `notes`. Its arguments select the behaviour: `wait [CODE]` blocks
# until the file `go` exists, `signal NAME` kills the job, and `CODE` exits with that code.
RUN = """#!/bin/sh
echo "run $*" >> {{pkg.svc_data_path}}/notes
echo "output of $*"
case "$1" in
  wait) while ! test -e {{pkg.svc_data_path}}/go; do sleep 0.02; done; exit "${2:-0}";;
  signal) kill -"$2" $$;;
  *) exit "${1:-0}";;
esac
"""
FILES = {"hooks/run": RUN, "service.toml": "", "config/service.json": ""}


def install_job(root: Root, ident: str = JOB, **hooks: str) -> None:
    """Install the sample job. Each keyword argument adds a hook script with that name."""
    install_package(
        root,
        ident,
        files={
            **FILES,
            **{f"hooks/{name.replace('_', '-')}": text for name, text in hooks.items()},
        },
    )
