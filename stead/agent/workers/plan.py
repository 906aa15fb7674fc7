"""The worker that writes a plan. Its output is shown to the user as is."""

from pathlib import Path

from builder.cli.plan import (
    change_existing_plan,
    check_no_plan_exists,
    example_files,
    generate_application_plan,
    list_new_files,
    show_written,
    write_missing,
)
from builder.detect.monorepo.plan_location import get_plan_directory
from stead.agent.workers.process import serve
from stead.hosts.operations import InitPlan


def init_plan(request: InitPlan) -> None:
    if (request.image or request.native) and change_existing_plan(request.image):
        return
    detected = generate_application_plan(
        None,
        None,
        None,
        image=request.image,
        native=request.native,
        allow_trial_run=True,
        own_runtime=True,
    )
    if detected and detected.relative_root:
        plan_dir = get_plan_directory(Path(), detected.relative_root, None)
    else:
        plan_dir = Path("habitat")
    check_no_plan_exists(plan_dir)
    files = (
        list_new_files(detected)
        if detected
        else example_files(None, plan_dir, None, minimal=False, shell=False)
    )
    show_written(detected, *write_missing(plan_dir, files))


if __name__ == "__main__":
    serve(init_plan)
