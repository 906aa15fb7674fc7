"""Tests of downloading a published Stead release, which must be signed by the expected key."""

import subprocess
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest.mock import Mock

import pytest

from stead.hosts import local_state
from stead.hosts.bundles.sources import Sources
from stead.hosts.install import plan_installs
from stead.hosts.preflight import Survey
from steadlib.errors import NotFoundError, TrustError
from tests.support.aws.fake_aws import serving

pytestmark = pytest.mark.slow

OLDER, RELEASE, ARCHIVE = "20260101000000", "20260202000000", "stead-1-x86_64-linux.tar.gz"
PUBLISH = f"""echo {RELEASE} >RELEASE; printf bundle >{ARCHIVE}; rm -f key key.pub
    ssh-keygen -q -t ed25519 -N '' -f key; sha256sum RELEASE {ARCHIVE} >SHA256SUMS
    ssh-keygen -q -Y sign -n stead-release -f key <SHA256SUMS >SHA256SUMS.sig"""


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Serve a signed release over HTTP, and yield its directory."""
    subprocess.run(["sh", "-ec", PUBLISH], cwd=tmp_path, check=True)
    handler = partial(SimpleHTTPRequestHandler, directory=tmp_path)
    with serving(server := ThreadingHTTPServer(("127.0.0.1", 0), handler)):
        monkeypatch.setenv("STEAD_RELEASE", f"http://127.0.0.1:{server.server_port}/")
        monkeypatch.setenv("STEAD_SIGNER", (tmp_path / "key.pub").read_text())
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        monkeypatch.setattr(local_state, "find_own_release", lambda: RELEASE)
        monkeypatch.setattr(
            local_state, "list_installed_release_dirs", lambda: [tmp_path / "release"]
        )
        yield tmp_path


def fetch(host_release: str = "") -> list[bytes]:
    """Return the archives to install on a host that runs `host_release`, or on a new host."""
    survey = Survey(
        system="Linux", cpu_architecture="x86_64", has_systemd=True, stead_release=host_release
    )
    archives = plan_installs({Mock(): survey}, Sources(Mock()), yes=True)
    return [archive.path.read_bytes() for archive in archives.values()]


def test_an_archive_is_downloaded_again_only_if_it_is_damaged(site: Path) -> None:
    assert fetch() == [b"bundle"]
    next(site.glob("cache/**/*.tar.gz")).write_text("bun")
    assert fetch() == [b"bundle"]
    (site / ARCHIVE).unlink()
    assert fetch(OLDER) == [b"bundle"]


@pytest.mark.parametrize(
    "change",
    # The last change publishes the release again with a different signing key.
    ["echo 1 >RELEASE", f"echo >{ARCHIVE}", "echo >>SHA256SUMS", pytest.param(PUBLISH, id="key")],
)
def test_tampered_release_is_rejected(site: Path, change: str) -> None:
    subprocess.run(["sh", "-ec", change], cwd=site, check=True)
    with pytest.raises(TrustError):
        fetch(OLDER)
    assert fetch(RELEASE) == []  # An up-to-date host needs no download.


def test_trusted_key_defaults_to_signer_of_installed_release(
    site: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("STEAD_SIGNER")
    with pytest.raises(TrustError):
        fetch()
    (site / "key.pub").rename(site / "signer")
    assert fetch() == [b"bundle"]


def test_missing_archive_is_an_error_only_for_new_host(site: Path) -> None:
    (site / ARCHIVE).unlink()
    assert fetch(OLDER) == []
    with pytest.raises(NotFoundError):
        fetch()
