"""Tests of the script that unpacks Stead's archive on a host, either fully or for one program."""

import subprocess
from pathlib import Path

import pytest

from builder.source.cache import sha256_of
from stead.hosts.bundles.upload import EXIT_NO_PROGRAM, UNPACK_SCRIPT
from stead.hosts.ssh_arguments import encode_command

CREATE_ARCHIVE = """for name in stead web-server; do
  install -D /bin/true "source/hab/pkgs/stead/$name/1/$0/bin/$name"
  echo x86_64-linux >"source/hab/pkgs/stead/$name/1/$0/TARGET"
done
tar -czf archive -C source --remove-files hab"""


@pytest.mark.slow
def test_installing_one_program_does_not_change_installed_stead(tmp_path: Path) -> None:
    # Redirect the script from /hab to the temporary directory.
    script = UNPACK_SCRIPT.replace(" /hab", f" {tmp_path}/hab").replace("sync -f", "true")
    script = script.replace("place=", f"place={tmp_path}").replace("#/hab", f"#{tmp_path}/hab")

    def install(release: str, program: str) -> int:
        """Unpack `program` (everything if empty) from a new archive, and return the exit code."""
        subprocess.run(["sh", "-ec", CREATE_ARCHIVE, release], cwd=tmp_path, check=True)
        archive = tmp_path / "archive"
        command = encode_command(["sh", "-c", script, "sh", sha256_of(archive), release, program])
        return subprocess.run(
            ["sh", "-c", command], input=archive.read_bytes(), check=False
        ).returncode

    assert [install("2", ""), install("1", "web-server")] == [0, 0]
    assert install("1", "private-network") == EXIT_NO_PROGRAM
    installed = {"/".join(path.parts[-3:]) for path in tmp_path.glob("hab/pkgs/*/*/*/*")}
    # The paths are NAME/VERSION/RELEASE. Only the proxy was installed from release 1.
    assert installed == {"stead/1/2", "web-server/1/2", "web-server/1/1"}
    assert (tmp_path / "hab/projects/.release").read_text() == "2\n"
