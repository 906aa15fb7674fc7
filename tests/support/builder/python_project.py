"""Sample plans for Python projects, and a local directory that serves as a package index."""

from __future__ import annotations

import hashlib
import zipfile
from pathlib import Path

from tests.support.builder.workshop import HOST_ENV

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
PIP_STEP_PLAN = """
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


def add_wheel(
    index: Path, name: str, version: str = "1.0", code: str = "", *, script: bool = False
) -> str:
    """Add a pure-Python wheel to the index and return its requirement line, with the hash."""
    index.mkdir(exist_ok=True)
    file, dist_info = index / f"{name}-{version}-py3-none-any.whl", f"{name}-{version}.dist-info"
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr(f"{name}.py", code)
        archive.writestr(
            f"{dist_info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        )
        archive.writestr(
            f"{dist_info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr(f"{dist_info}/RECORD", "")
        if script:
            archive.writestr(
                f"{dist_info}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n"
            )
    return f"{name}=={version} --hash=sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}"


def make_pip_environ(index: Path) -> dict[str, str]:
    """Return an environment in which pip uses only the given index directory."""
    return HOST_ENV | {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(index)}
