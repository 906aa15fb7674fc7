"""DESCRIBE ME."""

from __future__ import annotations

import hashlib
import zipfile
from pathlib import Path

from tests.support.builder.workshop import HOST

PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    lock = "requirements.txt"
    into = "lib"
    [steps]
    install = 'cp -R lib "$out/"'
    """
STEP = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    lock = "requirements.txt"
    [steps]
    install = '''
    python3 -m pip install --quiet --target "$out/lib" --no-compile -r "$sources/python.txt"
    python3 -m pip install --quiet --target "$out/lib" --no-compile --no-deps "$plan_dir"
    '''
    """


def wheel(
    index: Path, name: str, version: str = "1.0", code: str = "", *, script: bool = False
) -> str:
    """A pure package in the index, as a requirement with its hash."""
    index.mkdir(exist_ok=True)
    file, about = index / f"{name}-{version}-py3-none-any.whl", f"{name}-{version}.dist-info"
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr(f"{name}.py", code)
        archive.writestr(
            f"{about}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        )
        archive.writestr(
            f"{about}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr(f"{about}/RECORD", "")
        if script:
            archive.writestr(
                f"{about}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n"
            )
    return f"{name}=={version} --hash=sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}"


def pip(index: Path) -> dict[str, str]:
    """An environment with this index only."""
    return HOST | {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(index)}
