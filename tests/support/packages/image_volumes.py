"""Create the on-disk state of an image-based service without running a container."""

from __future__ import annotations

from pathlib import Path

from hart.image.store import ImageStore, LayerRecord
from hart.image.volumes import identify_volume_list


def write(directory: Path, files: dict[str, str]) -> None:
    """Write text files, keyed by relative path, into `directory`."""
    directory.mkdir(parents=True, exist_ok=True)
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def create_service(path: Path, image=None, data=None) -> Path:
    """Create a service directory with the given files in its image and its data directory."""
    write(ImageStore(path).get_root("a"), image or {})
    write(path / "data", data or {})
    return path


def run_instance(service: Path, files: dict[str, str], process: str = "run", inputs="") -> Path:
    """Simulate an instance that writes `files`, and return its writable layer's directory."""
    record = LayerRecord(
        root_digest="a",
        process=process,
        instance=process,
        inputs=inputs,
        volume_list=identify_volume_list(service),
    )
    with ImageStore(service).use_layer(record) as layer:
        write(layer.files, files)
        return layer.files
