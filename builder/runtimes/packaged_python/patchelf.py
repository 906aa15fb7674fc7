"""Provide patchelf from PyPI, to set the library search path of copied binaries."""

from __future__ import annotations

import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from builder.conda.tools import link_tools
from builder.plan.conda_dependency import CondaDependency
from builder.plan.runtime_series import DEFAULT_SERIES
from builder.plan.source import Pin, Scheme, Source
from builder.source.fetch import CachedSource, fetch_source
from builder.source.scheme import FetchContext
from steadlib.errors import NotFoundError
from steadlib.files import translate_os_errors

PATCHELF: Final = Source(
    pins=tuple(
        Pin(scheme=Scheme.PYPI, locator="patchelf==0.19.3.0", sha256=sha256)
        for sha256 in (
            "1668a30fcc414debbb1604cd0a361b2f28a33a0ff6e74a74bc71766ee746e21f",  # x86_64
            "3c1cde40c0c5769415c29bcb510c6e529a061f4e11c91d4d74c367bf566d1d0c",  # aarch64
        )
    )
)


def fetch_patchelf(context: FetchContext, report: Callable[[str], None]) -> CachedSource:
    """Return the wheel. A machine without pip downloads it with the pip of conda-forge."""
    try:
        return fetch_source(PATCHELF, context, report)
    except NotFoundError:
        python = CondaDependency("python", DEFAULT_SERIES["python"])
        with link_tools([python], context) as context_with_pip:
            return fetch_source(PATCHELF, context_with_pip, report)


def extract_patchelf(wheel: Path, destination: Path) -> None:
    """Extract the patchelf executable from its wheel to the given path."""
    with translate_os_errors(destination), zipfile.ZipFile(wheel) as archive:
        member = next(name for name in archive.namelist() if name.endswith("/scripts/patchelf"))
        destination.write_bytes(archive.read(member))
        destination.chmod(0o755)
