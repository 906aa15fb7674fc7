"""List the components that a package has from conda-forge."""

from __future__ import annotations

from pathlib import Path

from builder.conda.lock import read_contents
from builder.outputs.attestations.core.component import Component, make_component, package_url
from builder.outputs.attestations.core.contents import detect_components


def list_conda_components(directory: Path, *, development: bool = False) -> list[Component]:
    """Return the conda-forge packages, and the Python distributions that PyPI names differently."""
    components = [
        make_component(
            "conda",
            package.name,
            package.version,
            licenses=[package.license] if package.license else [],
            hashes={"SHA-256": package.sha256},
            detected_by="conda.lock",
            qualifiers={"build": package.build, "channel": "conda-forge", "subdir": package.subdir},
            development=development,
        )
        for package in read_contents(directory)
    ]
    if development or not components:
        return components
    listed = {package_url("pypi", component.name, component.version) for component in components}
    paths = directory.glob("lib/python*/site-packages/*.dist-info/METADATA")
    detected = detect_components(directory, (str(path.relative_to(directory)) for path in paths))
    return components + [component for component in detected if component.purl not in listed]
