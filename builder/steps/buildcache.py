"""Find the artifact of an earlier build with the same inputs, for `pkg build --if-changed`.

Each entry is named by a hash of the build's inputs (see builder/inputs). An entry is valid only as
long as its artifact is unchanged in the artifact cache, and so are the files that the build copied
from this machine.
"""

from __future__ import annotations

import json
from pathlib import Path

from builder.inputs.core.description import list_changes
from builder.inputs.describe import BuildInputs
from builder.inputs.host_files import list_changed_files
from builder.source.folder import abbreviate_names
from builder.steps.assemble import BuiltArtifact
from hart.archive.package_format import PackageFormat, other_format
from hart.artifact import checksum
from hart.ident import Ident
from hart.root import Root
from hart.toml import dumps, loads
from steadlib.errors import SteadError
from steadlib.files import make_dirs, write_atomic


def get_entry_path(root: Root, cache_key: str) -> Path:
    return root.path / "cache" / "builds" / f"{cache_key}.toml"


def get_last_inputs_path(root: Root, inputs: BuildInputs) -> Path:
    return root.path / "cache" / "build-inputs" / f"{inputs.name}.json"


def explain_miss(root: Root, inputs: BuildInputs) -> str:
    """Return why the package's last build cannot be reused, or "" if none is recorded."""
    if inputs.description.unknown:
        return inputs.description.unknown
    try:
        last = json.loads(get_last_inputs_path(root, inputs).read_bytes())
        changes = list_changes(dict(last["entries"]), inputs.description.entries)
        changes += list_changed_files(dict(last.get("host_files", {})))
        unknown = str(last["unknown"])
    except OSError, ValueError, KeyError, TypeError:
        return ""
    if changes:
        return f"these inputs changed: {abbreviate_names(changes)}"
    return unknown or "the cached artifact is missing or damaged"


def store(root: Root, inputs: BuildInputs, ident: Ident, artifact: BuiltArtifact) -> bool:
    """Record a finished build, and return whether later builds may reuse its artifact."""
    if not inputs.description.unknown and (edits := inputs.list_edits()):
        inputs.mark_unknown(f"inputs changed during the last build: {abbreviate_names(edits)}")
    description = inputs.description
    last_path = get_last_inputs_path(root, inputs)
    make_dirs(last_path.parent)
    last = {
        "entries": description.entries,
        "unknown": description.unknown,
        "host_files": inputs.host_files,
    }
    write_atomic(last_path, json.dumps(last).encode(), mode=0o600, durable=False)
    if (cache_key := description.key) is None:
        return False
    path = get_entry_path(root, cache_key)
    make_dirs(path.parent)
    entry = {
        "ident": str(ident),
        "artifact": artifact.path.name,
        "blake2b": artifact.blake2b,
        "relocatable": artifact.relocatable,
        "host_files": inputs.host_files,
        "others": {other.format: other.blake2b for other in artifact.extra_artifacts},
    }
    write_atomic(path, dumps(entry).encode())
    return True


def find(root: Root, cache_key: str) -> tuple[Ident, Path, bool] | None:
    """Return (ident, path, relocatable) for the cache key `name`, or None if none is valid."""
    path = get_entry_path(root, cache_key)
    if not path.is_file():
        return None
    try:
        entry = loads(path.read_text("utf-8", "replace"), thing=str(path))
        ident = Ident.parse_full(str(entry["ident"]))
        file_name = str(entry["artifact"])
        if list_changed_files(dict(entry["host_files"])):
            return None
        # The entry's "others" table holds the checksums of the artifact's additional formats.
        other_format_checksums = {
            PackageFormat(format_name): digest
            for format_name, digest in dict(entry.get("others", {})).items()
        }
    except SteadError, KeyError, ValueError, TypeError:
        return None
    artifact = root.artifacts / file_name
    expected_checksums = {
        artifact: entry.get("blake2b"),
        **{
            other_format(artifact, format_): digest
            for format_, digest in other_format_checksums.items()
        },
    }
    if "/" in file_name or not all(
        path.is_file() and checksum(path) == digest for path, digest in expected_checksums.items()
    ):
        return None
    return ident, artifact, entry.get("relocatable") is True
