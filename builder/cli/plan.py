"""The `stead plan init` and `stead plan render` commands."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

import click

from builder.cli.plan_update import show_questions, update_plan
from builder.detect.compose_selection import Selection
from builder.detect.folder_plan import generate_locked_plan
from builder.detect.image.generate import (
    find_build_settings,
    generate_image_plan,
    resolve_image_option,
)
from builder.detect.image.table_text import replace_source
from builder.detect.monorepo.former_plan import FormerPlan
from builder.detect.monorepo.plan_location import get_plan_directory
from builder.detect.plan_text import GeneratedPlan
from builder.plan.folder import PlanPlace, locate, read_text
from builder.plan.model import Plan
from builder.plan.plan_toml import read_plan
from builder.plan.questions import QUESTIONS_FILE, render_questions
from builder.plan.render import build_example_context, read_mock, render
from builder.plan.template import starter
from builder.source.cache import choose_cache_dir
from builder.source.scheme import FetchContext
from builder.steps.check_command import read_toml_or_shell_plan
from builder.steps.pin import create_lock, read_for_editing
from hart.config.layers import merge
from hart.ident import NAME, ORIGIN
from hart.root import Root
from hart.target import host_target
from hart.toml import loads
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, standard_output, warn
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError, NotFoundError, SteadError, UsageError
from steadlib.files import make_dirs, write_atomic
from steadlib.limits import PLAN_MAX, TEMPLATE_MAX


@declare.command(
    "plan init",
    "Create a new plan",
    synonyms="new create generate",
    top_level_synonyms="init new create",
)
@click.argument("name", required=False)
@click.option(
    "-o",
    "--origin",
    metavar="ORIGIN",
    help="Set the plan's origin [default: none; the build uses --origin or STEAD_ORIGIN].",
)
@click.option("-m", "--minimal", is_flag=True, help="Omit optional settings and comments.")
@click.option(
    "--sh", "shell", is_flag=True, help="Create the example as a plan.sh instead of a plan.toml."
)
@click.option(
    "--image",
    default="",
    metavar="IMAGE",
    help="Package this registry reference, Dockerfile or image archive.",
)
@click.option("--native", is_flag=True, help="Build the source code without its Dockerfile.")
@click.option(
    "--kind",
    metavar="KIND",
    help="Application type to use if the directory contains several, such as python or node.",
)
@click.option(
    "--process",
    metavar="NAME",
    help="Create the plan for this Procfile process in ./habitat/NAME [default: web].",
)
@click.option(
    "--host-runtime",
    is_flag=True,
    help="Use each host's interpreter and libraries [default: bundle them in the package].",
)
@click.option(
    "--no-run",
    is_flag=True,
    help="Skip the trial run that the first build uses to correct the plan.",
)
@click.option(
    "--update",
    is_flag=True,
    help="Regenerate the existing service's plan with this version of Stead.",
)
@json_option
def plan_init(
    name: str | None,
    origin: str | None,
    minimal: bool,
    shell: bool,
    image: str,
    native: bool,
    kind: str | None,
    process: str | None,
    host_runtime: bool,
    no_run: bool,
    update: bool,
    as_json: bool,
) -> None:
    """Create a plan in ./habitat for the application in the current directory.

    The plan builds the application's Dockerfile, which requires Docker, Podman or Buildah.
    --native, --kind, --process, --host-runtime and --no-run choose a native build instead. The
    first native build starts the application once in a sandbox without network access, and corrects
    any settings that the plan had to guess. --image also changes the image of an existing plan.

    If you pass NAME, a plan for a small example service is created in a new directory of that name.
    In an empty directory, the example is created in ./habitat. The plan builds without changes.
    Existing files are not overwritten.

    --update preserves the service's name, its data and the values in default.toml. Replaced files
    are saved with a .bak suffix.
    """
    if origin is not None and not ORIGIN.fullmatch(origin):
        raise UsageError(f"origin {origin!r}", "is not valid (must match [a-z0-9][a-z0-9_-]*)")
    directory = Path(name) if name else Path("habitat", process or "")
    native = bool(native or kind or process or host_runtime or no_run)
    if image and (native or name or shell or update):
        raise UsageError(
            "--image", "cannot be combined with NAME, --sh, --update or a native build's options"
        )
    if image and (changed := change_existing_plan(image)):
        if as_json:
            show_json(
                {"plan": str(changed.parent), "written": [str(changed)], "kept": [], "findings": []}
            )
        return
    detect = partial(
        generate_application_plan,
        image=image,
        native=native,
        allow_trial_run=not no_run,
        own_runtime=not host_runtime,
    )
    if update:
        if name or shell or minimal:
            raise UsageError("--update", "cannot be combined with NAME, --sh or --minimal")
        update_plan(origin, kind, process, detect, as_json=as_json)
        return
    check_no_plan_exists(directory)
    detected = None if name or shell else detect(origin, kind, process)
    if detected is not None and detected.relative_root:
        # The application is a workspace member, so its plan belongs under the workspace root.
        directory = get_plan_directory(Path(), detected.relative_root, process)
        check_no_plan_exists(directory)
    if detected:
        files = list_new_files(detected)
    else:
        files = example_files(name, directory, origin, minimal=minimal, shell=shell)
    written, skipped = write_missing(directory, files)
    if as_json:
        findings = [asdict(finding) for finding in detected.findings] if detected else []
        show_json(
            {"plan": str(directory), "written": written, "kept": skipped, "findings": findings}
        )
        return
    show_written(detected, written, skipped)
    show_questions(detected.questions if detected else {})
    if not detected:
        say(f"next: stead plan check {directory}, then stead pkg build {directory}")
    elif process or detected.relative_root:
        say(f"next: stead pkg build {directory}")
    else:
        say("next: stead pkg build")


def list_new_files(detected: GeneratedPlan) -> dict[str, str]:
    """Return a new plan's files. The questions come first, so that no plan exists without them."""
    questions = {QUESTIONS_FILE: render_questions(detected.questions)} if detected.questions else {}
    return questions | detected.files


def show_written(detected: GeneratedPlan | None, written: list[str], skipped: list[str]) -> None:
    if detected:
        for finding in detected.findings:
            say(str(finding))
    for path in written:
        say(f"wrote {path}")
    for path in skipped:
        say(f"kept existing {path}")


def write_missing(directory: Path, files: Mapping[str, str]) -> tuple[list[str], list[str]]:
    """Write the files that do not exist yet, and return the written and skipped paths."""
    written, skipped = [], []
    for path, text in files.items():
        destination = directory / path
        if destination.exists():
            skipped.append(str(destination))
            continue
        make_dirs(destination.parent.absolute())
        is_script = path.endswith(".sh") and path != "plan.sh"
        write_atomic(destination, text.encode(), mode=0o755 if is_script else 0o644, replace=False)
        written.append(str(destination))
    return written, skipped


def check_no_plan_exists(directory: Path) -> None:
    """Raise ConflictError if the directory already contains a plan."""
    existing_plans = [
        path for path in (directory / "plan.toml", directory / "plan.sh") if path.exists()
    ]
    if existing_plans:
        raise ConflictError(
            str(existing_plans[0]),
            "already exists",
            next="to regenerate the plan: stead plan init --update",
        )


def create_fetch_context() -> FetchContext:
    cache = choose_cache_dir(None, os.environ)
    return FetchContext(plan_dir=Path.cwd(), cache=cache, environ=dict(os.environ), report=say)


def change_existing_plan(image: str) -> Path | None:
    """Apply --image or --native to the current directory's plan. Return its path, if it exists."""
    try:
        place = locate(Path(), host_target())
    except NotFoundError:
        return None
    apply_to_existing_plan(place, image, create_fetch_context())
    return Path(os.path.relpath(place.file))


def generate_application_plan(
    origin: str | None,
    kind: str | None,
    process: str | None,
    *,
    image: str = "",
    native: bool = False,
    former: Plan | None = None,
    recorded: Selection | None = None,
    **choices: Any,
) -> GeneratedPlan | None:
    """Generate a plan for the application in the current directory, if there is one."""
    cwd = Path.cwd()
    fetch_context = create_fetch_context()
    if former and former.image:
        if native:
            raise UsageError("--update", "cannot turn the plan of an image into a native plan")
        return generate_image_plan(
            cwd, fetch_context, origin=origin, image=former.image, former=former, recorded=recorded
        )
    if not native and former is None:
        chosen = resolve_image_option(image, cwd, fetch_context) if image else None
        if plan := generate_image_plan(cwd, fetch_context, origin=origin, image=chosen):
            return plan
    plan_options = {
        "origin": origin,
        "kind": kind,
        "process": process,
        "excluded_dirs": [cwd / "results"],
        "existing_plan": FormerPlan.from_plan(former) if former else None,
        "context": fetch_context,
        "recorded": recorded,
        **choices,
    }
    tools = None if choices["own_runtime"] else ()
    return generate_locked_plan(
        cwd, lambda: create_lock(cwd, fetch_context, tools=tools), say, **plan_options
    )


def example_files(
    name: str | None, directory: Path, origin: str | None, *, minimal: bool, shell: bool
) -> dict[str, str]:
    """Return the files of the example service."""
    package = directory.name if name else Path.cwd().name
    if not NAME.fullmatch(package):
        raise UsageError(
            f"package name {package!r}",
            "may contain only letters, digits, _ and -",
            next="stead plan init NAME",
        )
    return starter(package, origin, minimal=minimal, shell=shell, folder=str(directory))


@declare.command(
    "plan render", "Render a plan's template with its configuration", synonyms="template show"
)
@click.argument("template", type=click.Path(path_type=Path))
@click.option(
    "-d",
    "--default-toml",
    type=click.Path(path_type=Path),
    help="Path to default.toml [default: the file in the plan directory].",
)
@click.option(
    "-u",
    "--user-toml",
    type=click.Path(path_type=Path),
    help="Path to a user.toml that overrides the defaults.",
)
@click.option(
    "-m",
    "--mock-data",
    type=click.Path(path_type=Path),
    help="JSON file that overrides the template data: pkg, svc, sys, bind and cfg.",
)
@click.option("-p", "--print", "shall_print", is_flag=True, help="Print the result.")
@click.option(
    "-r",
    "--render-dir",
    type=click.Path(path_type=Path),
    default=Path("results"),
    show_default=True,
    help="Output directory.",
)
@click.option("-n", "--no-render", is_flag=True, help="Do not write a file.")
@click.option("-q", "--quiet", is_flag=True, help="Suppress status messages.")
@click.option(
    "--lenient",
    is_flag=True,
    help="Treat undefined values as empty, as in plan.sh and Habitat packages.",
)
def plan_render(
    template: Path,
    shall_print: bool,
    render_dir: Path,
    no_render: bool,
    quiet: bool,
    lenient: bool,
    **files: Any,
) -> None:
    """Render a plan's TEMPLATE with its configuration, as the supervisor would.

    `pkg`, `svc`, `sys` and `bind` hold example values for a standalone service on a host named
    localhost. Use --mock-data to override them. A plan.sh is sourced to read its variables, which
    runs its top-level code.
    """

    def read_toml(path: Path | None) -> dict[str, object]:
        return loads(read_required(path), thing=str(path)) if path is not None else {}

    def read_required(path: Path, limit: int = PLAN_MAX) -> str:
        if not path.is_file():
            raise NotFoundError(str(path), "no such file")
        return read_text(path, limit=limit)

    def find_partial(name: str) -> str | None:
        for directory in template.absolute().parents:
            if directory.name in ("config", "config_install") and (directory / name).is_file():
                return read_required(directory / name, limit=TEMPLATE_MAX)
        return None

    text = read_required(template, limit=TEMPLATE_MAX)
    default = files["default_toml"] or find_nearby_file(template, "default.toml")
    mock_file = files["mock_data"]
    mock = read_mock(read_required(mock_file), thing=str(mock_file)) if mock_file else {}
    result = render(
        text,
        name=str(template),
        default=read_toml(default),
        user=read_toml(files["user_toml"]),
        mock=merge(load_example_data(template), mock),
        strict=not lenient and find_nearby_file(template, "plan.sh") is None,
        hook=template.absolute().parent.name == "hooks",
        find_partial=find_partial,
    )
    if shall_print:
        with standard_output() as out:
            out.write(result)
    if not no_render:
        destination = render_dir / template.name
        make_dirs(render_dir.absolute())
        write_atomic(destination, result.encode())
        if not quiet:
            say(f"rendered {destination}")


def load_example_data(template: Path) -> dict[str, object]:
    """Return example data for a template, or {} if its plan is missing or invalid."""
    plan = find_nearby_file(template, "plan.toml") or find_nearby_file(template, "plan.sh")
    if plan is None:
        return {}
    try:
        return build_example_context(
            read_toml_or_shell_plan(
                PlanPlace(file=plan, directory=plan.parent, context=plan.parent),
                root=Root.choose(None, os.environ),
                environ=os.environ,
            )
        )
    except SteadError as error:
        warn(
            f"{plan.name} has errors, so pkg, svc, sys and bind are empty: "
            f"{error.cause} (for details, run: stead plan check {plan.parent})"
        )
        return {}


def find_nearby_file(template: Path, name: str) -> Path | None:
    """Find a file by name in the template's directory or one of its eight nearest parents."""
    directory = template.absolute().parent
    for candidate in [directory, *list(directory.parents)[:8]]:
        if (candidate / name).is_file():
            return candidate / name
    return None


def apply_to_existing_plan(place: PlanPlace, image: str, context: FetchContext) -> None:
    """Change the plan's image. Without `image`, only check that the plan is native."""
    name = os.path.relpath(place.file)
    bom, text = read_for_editing(place.file)
    current = None if place.is_shell else read_plan(text, thing=name).image
    if bool(current) != bool(image):
        raise ConflictError(
            name,
            f"is {'an image' if current else 'a native'} plan, and the other kind of plan would "
            "look for the service's data in other paths",
            next="omit the option; or move the plan's files away, and migrate the data yourself",
        )
    if current is None:
        return
    chosen = resolve_image_option(image, place.context, context)
    if chosen.source != current.source:
        if chosen.dockerfile:
            chosen = find_build_settings(place.context, chosen, context, Selection.from_plan(text))
        if chosen.include:
            context.report(f"[image] include passes {', '.join(chosen.include)} to the build")
        text = replace_source(text, chosen, thing=name)
        read_plan(text, thing=name)
        write_atomic(place.file, (bom + text).encode(), mode=place.file.stat().st_mode & 0o777)
        context.report(f"changed the image in {name} to {chosen.source}; commit this file")
