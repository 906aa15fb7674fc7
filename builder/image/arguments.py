"""Resolve the build arguments and build secrets of an image, and hand the secrets to a builder."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from builder.execution.options import Options
from builder.plan.model import Image
from hart.image.build_values import is_file_source, read_values
from steadlib.errors import UsageError
from steadlib.files import write_atomic


def find_values(image: Image, application: Path, options: Options) -> Mapping[str, bytes]:
    if options.image_values is not None:
        return options.image_values
    sources = [*image.args_from_env.values(), *image.secrets.values()]
    return read_values(sources, application, options.environ)


def require_values(image: Image, values: Mapping[str, bytes]) -> None:
    """Raise UsageError with all the variables and files that are missing."""
    if missing := sorted(set(image.required_inputs) - values.keys()):
        steps = (
            f"create {name}" if is_file_source(name) else f"export {name}=..." for name in missing
        )
        raise UsageError(
            image.dockerfile,
            f"needs variables or files that are missing on your machine: {', '.join(missing)}",
            next=f"{'; '.join(steps)}; or change args_from_env and secrets under [image]",
            missing=missing,
        )


def resolve_arguments(image: Image, values: Mapping[str, bytes]) -> dict[str, str]:
    """Return all build arguments. An unset or empty variable yields the value in `args`."""
    return image.args | {
        name: os.fsdecode(values.get(source, b"")) or image.args.get(name, "")
        for name, source in image.args_from_env.items()
    }


def list_redactions(image: Image, values: Mapping[str, bytes]) -> dict[str, str]:
    """Return the secrets by label, line by line because builders prefix each line of output."""
    lines = [
        (f"{name}:{number}" if number > 1 else name, os.fsdecode(line.strip()))
        for name, source in image.secrets.items()
        for number, line in enumerate(values[source].splitlines(), 1)
    ]
    return dict(sorted(lines, key=lambda entry: -len(entry[1])))  # One may contain another.


@contextmanager
def provide_secrets(
    image: Image, values: Mapping[str, bytes], work_dir: Path
) -> Iterator[tuple[list[str], dict[str, str]]]:
    """Yield the options and variables that pass the secrets to a builder in `work_dir`."""
    options = []
    environ = {"DOCKER_BUILDKIT": "1"} if image.secrets else {}
    with tempfile.TemporaryDirectory(dir=work_dir) as directory:
        for number, (name, source) in enumerate(image.secrets.items()):
            if is_file_source(source):
                path = Path(directory, str(number))
                write_atomic(path, values[source], mode=0o600, durable=False)
                options.append(f"--secret=id={name},src={path.relative_to(work_dir)}")
            else:
                variable = f"STEAD_BUILD_SECRET_{number}"
                environ[variable] = os.fsdecode(values[source])
                options.append(f"--secret=id={name},env={variable}")
        yield options, environ
