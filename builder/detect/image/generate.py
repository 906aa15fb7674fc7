"""Decide whether a directory gets an image plan, and read what that plan needs."""

from __future__ import annotations

import dataclasses
import glob
import os
import posixpath
import re
import shlex
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application, Finding
from builder.detect.compose_file import ComposeFile, Mount
from builder.detect.compose_selection import (
    OVERRIDE_FILE,
    Selection,
    find_default,
)
from builder.detect.configuration.backing_services import CLIENTS
from builder.detect.docker_and_procfile.compose_reader import ComposeReader
from builder.detect.docker_and_procfile.dockerfile import parse_dockerfile
from builder.detect.docker_and_procfile.hints import read_env_example
from builder.detect.file_names import PRODUCTION_WORDS, is_for_production, split_words
from builder.detect.folder_plan import avoid_reserved_name
from builder.detect.image import dockerfiles
from builder.detect.image.caveats import DEVELOPMENT_COMMAND
from builder.detect.image.compose_candidates import COMPOSE_FILE, read_compose_files
from builder.detect.image.composition import (
    Composition,
    classify_mount,
    classify_service,
    find_composition,
    get_dockerfile,
    is_source,
    list_mounted_files,
    require_unprivileged,
)
from builder.detect.image.dockerfiles import list_copy_targets
from builder.detect.image.plan_files import render_image_plan
from builder.detect.image.proxy import PROXY_FILE
from builder.detect.monorepo.plan_location import derive_package_name
from builder.detect.omissions import ask_about_selection, ask_about_unreadable
from builder.detect.plan_text import GeneratedPlan
from builder.detect.reader import read_snapshot
from builder.image.engine import find_engine, is_disabled
from builder.image.registry import pin_reference
from builder.plan.image_table import REFERENCE
from builder.plan.model import Image, Plan
from builder.plan.private_names import get_exclusion_reason
from builder.plan.source import RELATIVE, FolderSource
from builder.source.folder import PRIVATE_REASONS, iter_all_files, looks_like_credentials
from builder.source.scheme import FetchContext
from hart.config.secret_names import DEVELOPMENT, is_credential
from hart.image.settings import is_within
from steadlib.errors import NotFoundError, SteadError, UsageError
from steadlib.files import read_text
from steadlib.limits import PLAN_MAX

ARCHIVE_NAME = re.compile(r".*\.(?:tar(?:\.\w+)?|tgz|oci)")
MANUAL_PAGE: Final = re.compile(r"(?i)(?:docker/)?readme\.md|(?:docs?/(?:[^/]+/)?)?docker\.md")
RUN_COMMAND: Final = re.compile(r"\b(?:docker|podman) (?:run|create) (?:\\[ \t]*\n|[^\n])*")


def resolve_image_option(text: str, app_dir: Path, context: FetchContext) -> Image:
    """Interpret the value of --image. A reference is returned with its digest."""
    path = app_dir / text
    name = os.path.relpath(path, app_dir)
    is_archive = ARCHIVE_NAME.fullmatch(text) or (path / "oci-layout").is_file()
    is_dockerfile = dockerfiles.DOCKERFILE.fullmatch(text) and path.is_file()
    if not (is_archive or is_dockerfile or text.startswith(".")) and REFERENCE.fullmatch(text):
        return Image(reference=pin_reference(text, context))
    if not RELATIVE.fullmatch(name) or not (path.exists() if is_archive else path.is_file()):
        raise UsageError(
            f"--image {text}",
            "is neither an image reference nor a file in the application's directory",
            next="pass NAME:TAG, or the relative path of a Dockerfile or a .tar archive",
        )
    return Image(archive=name) if is_archive else Image(dockerfile=name)


def generate_image_plan(
    app_dir: Path,
    context: FetchContext,
    *,
    origin: str | None = None,
    image: Image | None = None,
    former: Plan | None = None,
    recorded: Selection | None = None,
) -> GeneratedPlan | None:
    """Return the plan for `image`, or by default for the application's Dockerfile.

    Return None if the application should be built natively. `former` is the plan to regenerate,
    and `recorded` holds its Compose files.
    """
    application, files = _read_application(app_dir, image, context, recorded or Selection())
    if image is not None:
        findings = [Finding(what=f"runs the image of {image.source}", key="[image]")]
    elif choice := _find_dockerfile(app_dir, application, files, context):
        image = Image(dockerfile=choice[0])
        summary = f"a Dockerfile, which {choice[1]} builds; --native generates a plan without it"
        findings = [Finding(what=summary, file=image.dockerfile, key="[image]")]
    else:
        return None
    text = application.texts.get(image.dockerfile, "")
    exposed = parse_dockerfile(text).find_stage().ports
    composition = find_composition(application, files, image, exposed)
    require_unprivileged(composition)
    if image.dockerfile and former is None:
        image = _add_build_settings(app_dir, application, image, composition)
    if (build := composition.main.build) and (names := build.args.keys() - image.args.keys()):
        what = f"the build arguments {', '.join(sorted(names))}"
        findings.append(Finding(what=what, file=composition.path, key="[image] args", skipped=True))
    package = {
        "name": former.name if former else avoid_reserved_name(derive_package_name(app_dir)),
        **({"origin": origin} if origin else {}),
        "version": former.version if former else "0.1.0",
    }
    dockerfile = parse_dockerfile(text, image.args)
    stage = dockerfile.find_stage(image.target)
    if former is None and not composition.main.volumes and not stage.volumes:
        for page, mount in iter_documented_mounts(application):
            is_volume = classify_mount(application, Composition(), mount) == "volumes"
            has_code = any(is_within(path, mount.target) for path in list_copy_targets(text, stage))
            if is_volume and not has_code and mount.target not in image.volumes:
                image = dataclasses.replace(image, volumes=(*image.volumes, mount.target))
                findings.append(Finding(what=f"`docker run` mounts {mount.target}", file=page))
    plan = render_image_plan(application, image, stage, composition, package, former)
    findings += plan.findings
    for entry in dockerfile.unread:
        findings.append(Finding(what=str(entry), file=image.dockerfile, skipped=True))
    for path, file in files.items():
        if file.unread:
            plan.questions.update([ask_about_unreadable(path, file.unread[0])])
    plan.questions.update(ask_about_selection(composition.file))
    findings += _report_unused_files(application, files, composition)
    return replace(plan, findings=tuple(findings))


def _report_unused_files(
    application: Application, files: Collection[str], composition: Composition
) -> Iterator[Finding]:
    for path, cause in application.unreadable_hints.items():
        if path not in files:
            yield Finding(what=f"{path} {cause}", skipped=True)
    overrides = filter(OVERRIDE_FILE.fullmatch, application.files)
    paths = dict.fromkeys((*files, *overrides))
    if unused := [path for path in paths if path not in composition.file.sources]:
        what = "other Compose files; COMPOSE_FILE chooses the files of a new plan"
        what = what if composition.path else "no service seems to run this image"
        yield Finding(what=what, file=", ".join(unused), skipped=True)


def _read_application(
    app_dir: Path, image: Image | None, context: FetchContext, recorded: Selection
) -> tuple[Application, dict[str, ComposeFile]]:
    source = FolderSource(path=".", keeps_links=True)
    application = read_snapshot(app_dir, without=[app_dir / "results"], source=source)
    texts = dict(application.texts)
    for name in application.files:
        if (
            name in (".dockerignore", "README.md", image and image.dockerfile)
            or dockerfiles.DOCKERFILE.fullmatch(name)
            or MANUAL_PAGE.fullmatch(name)
            or PROXY_FILE.fullmatch(name)
            or name.endswith((".prisma", "/database.yml"))
            or COMPOSE_FILE.fullmatch(name)
        ):
            with suppress(SteadError):  # The image builder reports an unreadable Dockerfile.
                texts[name] = read_text(app_dir / name, limit=PLAN_MAX)
    application = replace(application, texts=texts, read_errors={})
    reader = ComposeReader(application, app_dir, context, recorded, reads_env_files=True)
    files = read_compose_files(application, reader)
    # If no service runs the image, this file still shows which servers the application needs.
    path = reader.selection.paths[-1] if reader.selection.paths else find_default("", files)
    return replace(application, compose=files.get(path, application.compose)), files


def _find_dockerfile(
    app_dir: Path, application: Application, files: Mapping[str, ComposeFile], context: FetchContext
) -> tuple[str, str] | None:
    """Return the Dockerfile and the name of its builder, or report why there is none to use."""
    builds: dict[str, str] = {}
    sidecars, clients = set(), []
    for file in files.values():
        roles = {name: classify_service(service) for name, service in file.services.items()}
        for name, service in file.services.items():
            if service.build and roles[name] == "other":
                builds.setdefault(get_dockerfile(service), service.build.context)
                if any(roles.get(other) in CLIENTS for other in service.depends_on):
                    clients.append(get_dockerfile(service))
            elif service.build:
                sidecars.add(get_dockerfile(service))
    # The application is the service that uses a database, or else that builds the whole directory.
    built = clients or [path for path in builds if builds[path] == "."] or list(builds or sidecars)
    candidates = dockerfiles.list_dockerfiles(application, built)
    candidates = [path for path in candidates if path not in sidecars - set(builds)] or candidates
    if not candidates:
        for path in filter(dockerfiles.DOCKERFILE.fullmatch, application.files):
            if is_for_production(path):
                context.report(
                    f"not using {path}; if it builds the application, pass it to --image"
                )
        return None
    find = partial(glob.glob, root_dir=app_dir, include_hidden=True)
    for path in list(candidates):
        text = application.texts.get(path, "")
        directory = builds.get(path) or dockerfiles.choose_context(path, text, find)
        missing = dockerfiles.find_missing_paths(text, directory, find)
        # A builder skips the stages that it does not need.
        if missing and len(parse_dockerfile(text).stages) == 1:
            context.report(f"not using {path}, because it copies {missing[0]}, which is missing")
            candidates.remove(path)
    # The settings of a Compose file belong to the image that it builds.
    deployed = set(_list_deployed_dockerfiles(application, files)).intersection(built)
    candidates = [path for path in candidates if path in deployed] or candidates
    engine = _require_engine(candidates[0], context) if candidates else None
    return (dockerfiles.choose_dockerfile(candidates, built), engine) if engine else None


def _require_engine(dockerfile: str, context: FetchContext) -> str | None:
    """Return the name of the image builder, or None if the user has disabled image builds."""
    try:
        return find_engine(context.environ).name
    except NotFoundError as error:
        if is_disabled(context.environ):
            context.report(f"not using {dockerfile}, because {error.cause}")
            return None
        raise NotFoundError(
            dockerfile,
            f"cannot be built: {error.cause}",
            next=f"{error.next}; or, to build the application without this file, pass --native",
            no_engine=True,
        ) from None


def _list_deployed_dockerfiles(
    application: Application, files: Mapping[str, ComposeFile]
) -> Iterator[str]:
    for path, file in files.items():
        for service in file.services.values():
            dockerfile = get_dockerfile(service)
            text = " ".join([application.texts.get(dockerfile, ""), *service.words])
            has_source = any(is_source(application, path, mount) for mount in service.volumes)
            is_server = service.ports and service.restart and not DEVELOPMENT_COMMAND.search(text)
            words = split_words(f"{path} {dockerfile}")
            if (is_server and not has_source) or words & PRODUCTION_WORDS:
                yield dockerfile


def _add_build_settings(
    app_dir: Path, application: Application, image: Image, composition: Composition
) -> Image:
    text = application.texts.get(image.dockerfile, "")
    find = partial(glob.glob, root_dir=app_dir, include_hidden=True)
    image = dataclasses.replace(
        image, context=dockerfiles.choose_context(image.dockerfile, text, find)
    )
    build = composition.main.build
    if build and get_dockerfile(composition.main) == image.dockerfile:
        args = {
            name: value
            for name, value in build.args.items()
            if not is_credential(name, value) and not DEVELOPMENT.fullmatch(f"{name}={value}")
        }
        if composition.is_development:
            args = {name: args[name] for name in args if is_for_production(args[name])}
        mounts_project = any(
            composition.path in list_mounted_files(application, composition.path, mount)
            for mount in composition.main.volumes
        )
        is_usable = is_for_production(build.target) and not mounts_project
        target = build.target if is_usable else ""
        # An argument is optional unless the example file has a value for it.
        samples = read_env_example(application)[1].values
        defaults = {k: v for stage in parse_dockerfile(text).stages for k, v in stage.args.items()}
        defaults = dict(re.findall(r"(?m)^ARG (\w+)=\"?([^\s\"]*)", text)) | defaults
        for name, variable in build.unset_args.items():
            if name in defaults or not samples.get(variable):
                args[name] = defaults.get(name, "")
        image = dataclasses.replace(
            image,
            context=build.context,
            target=target,
            args=args,
            args_from_env=dict(build.unset_args),
            secrets=dict(build.secrets),
        )
    stages = [stage.name for stage in parse_dockerfile(text).stages]
    if stages and not image.target and not is_for_production(stages[-1]):
        production = (name for name in stages if name in PRODUCTION_WORDS)
        image = dataclasses.replace(image, target=next(production, ""))
    copied = {
        posixpath.normpath(path)
        for pattern in dockerfiles.list_copied_paths(text)
        if not pattern.startswith(("*", ".*"))
        for path in find(f"{image.context}/{pattern}")
    }
    include = [
        path
        for path in sorted(copied - {".", ".git"})
        if not any(is_within(name, path) for name in application.files)
        and not _holds_private_file(app_dir, path)
    ]
    if (app_dir / ".git").exists() and dockerfiles.needs_history(application, text):
        include.append(".git")
    return dataclasses.replace(image, include=tuple(include))


def _holds_private_file(app_dir: Path, name: str) -> bool:
    for path in (app_dir / name, *iter_all_files(app_dir / name)):
        parts = path.relative_to(app_dir).parts
        reasons = {get_exclusion_reason(parts[: end + 1]) for end in range(len(parts))}
        if not reasons.isdisjoint(PRIVATE_REASONS) or looks_like_credentials(path):
            return True
    return False


def find_build_settings(
    app_dir: Path, image: Image, context: FetchContext, recorded: Selection
) -> Image:
    """Return a Dockerfile with the context, stage and arguments that a new plan would have."""
    application, files = _read_application(app_dir, image, context, recorded)
    composition = find_composition(application, files, image, ())
    return _add_build_settings(app_dir, application, image, composition)


def iter_documented_mounts(application: Application) -> Iterator[tuple[str, Mount]]:
    """Yield each mount with its page, for the commands that name the application."""
    name = application.name.lower()
    for page in filter(MANUAL_PAGE.fullmatch, application.texts):
        for command in RUN_COMMAND.findall(application.texts[page]):
            text = re.sub(r"\$\(pwd\)|`pwd`", ".", command).partition("`")[0]
            try:
                words = shlex.split(text.replace("\\", " ").replace("--volume=", "--volume "))
            except ValueError:
                continue
            pairs = list(pairwise(words))
            operands = (word for option, word in pairs if option not in ("-v", "--name", "-e"))
            if not any(
                word.rpartition("/")[2].partition(":")[0].lower() == name for word in operands
            ):
                continue
            for option, value in pairs:
                source, _, rest = value.partition(":")
                target, _, mode = rest.partition(":")
                if option in ("-v", "--volume") and target:
                    kind = "volume" if re.fullmatch(r"\w[\w.-]*", source) else "bind"
                    yield page, Mount(target.rstrip("/"), source, kind, "ro" in mode.split(","))
