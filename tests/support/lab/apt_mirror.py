"""An APT repository that stands in for the package mirror of the test hosts."""

import hashlib
import tempfile
from pathlib import Path

from tests.support import debian
from tests.support.build_cache import build_once

MIRRORED = ("nftables",)


def build_mirror(system: Path) -> Path:
    """Return a flat repository with MIRRORED and the dependencies that `system` lacks."""
    status = system / "var/lib/dpkg/status"

    def build(entry: Path) -> None:
        with tempfile.TemporaryDirectory() as directory, (entry / "Packages").open("w") as index:
            work = Path(directory)
            (work / "status").write_bytes(status.read_bytes())
            options = ("--download-only", "--reinstall", "--no-install-recommends")
            debian.apt(work, "update")
            debian.apt(work, f"-oDir::State::status={work}/status", "install", *options, *MIRRORED)
            for package in work.glob("archives/*.deb"):
                name, data = package.name.partition("_")[0] + ".deb", package.read_bytes()
                (entry / name).write_bytes(data)
                index.write(debian.run("dpkg-deb", "--field", package, cwd=work))
                index.write(f"Filename: ./{name}\nSize: {len(data)}\n")
                index.write(f"SHA256: {hashlib.sha256(data).hexdigest()}\n\n")
        entry.chmod(0o755)

    return build_once("mirror", lambda: [status.read_text(), *MIRRORED], build)
