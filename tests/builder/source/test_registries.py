"""Tests for fetching sources from PyPI, npm and Debian with pip, npm and apt-get."""

from __future__ import annotations

import os
import tarfile
import zipfile
from pathlib import Path

import pytest

from builder.plan.source import Pin, Scheme, Source, WheelOrSdist
from builder.source import debian
from builder.source.cache import SourceCache
from builder.source.fetch import fetch_source
from builder.source.scheme import FetchContext
from builder.source.tool import run_tool
from steadlib.errors import NotFoundError, PlanError, SteadError, UnavailableError
from tests.support.builder.shared_caches import share_indexes
from tests.support.errors import raises_error

SIX_WHEEL = "8abb2f1d86890a2dfb989f9a77cfcfd3e47c2a354b01111771326f8aa26e0254"
SIX_SDIST = "1e61c37477a1626458e36f7b1d82aa5c9b094fa4802892072e49de9c60c4c926"


def make_context(tmp_path: Path, **environ: str) -> FetchContext:
    (tmp_path / "plan").mkdir(exist_ok=True)
    return FetchContext(
        plan_dir=tmp_path / "plan", cache=tmp_path / "src", environ=dict(os.environ) | environ
    )


def make_source(
    scheme: Scheme, locator: str, sha256: str | None, kind: WheelOrSdist = WheelOrSdist.WHEEL
) -> Source:
    return Source(pins=(Pin(scheme=scheme, locator=locator, sha256=sha256, format=kind),))


def discover_sha256(source: Source, context: FetchContext) -> str:
    """Fetch a source that has no checksum, and return the hash that the error suggests."""
    with pytest.raises(PlanError) as caught:
        fetch_source(source, context, [].append)
    return str(caught.value.data["sha256"])


@pytest.mark.network
def test_wheel_is_fetched_by_name(tmp_path: Path) -> None:
    """The original file name is kept because pip parses it."""
    fetched = fetch_source(
        make_source(Scheme.PYPI, "six==1.16.0", SIX_WHEEL), make_context(tmp_path), [].append
    )
    assert fetched.filename == "six-1.16.0-py2.py3-none-any.whl"
    assert "six.py" in zipfile.ZipFile(fetched.path).namelist()
    cached = fetch_source(
        make_source(Scheme.PYPI, "six==1.16.0", SIX_WHEEL),
        make_context(tmp_path, PATH=""),
        [].append,
    )
    assert cached.filename == fetched.filename


@pytest.mark.network
def test_sdist_is_fetched_without_running_setup_py(tmp_path: Path) -> None:
    """By default, pip would run setup.py to read the metadata."""
    fetched = fetch_source(
        make_source(Scheme.PYPI, "six==1.16.0", SIX_SDIST, WheelOrSdist.SDIST),
        make_context(tmp_path),
        [].append,
    )
    assert fetched.filename == "six-1.16.0.tar.gz"


@pytest.mark.network
def test_missing_or_wrong_pypi_checksum_reports_the_actual_hash(tmp_path: Path) -> None:
    for kind, sha256 in ((WheelOrSdist.WHEEL, SIX_WHEEL), (WheelOrSdist.SDIST, SIX_SDIST)):
        assert (
            discover_sha256(
                make_source(Scheme.PYPI, "six==1.16.0", None, kind), make_context(tmp_path)
            )
            == sha256
        )
        with raises_error("trust", actual=sha256):
            fetch_source(
                make_source(Scheme.PYPI, "six==1.16.0", "0" * 63 + "1", kind),
                make_context(tmp_path),
                [].append,
            )


@pytest.mark.network
def test_npm_package_is_fetched_as_a_tarball(tmp_path: Path) -> None:
    context = make_context(tmp_path)
    sha256 = discover_sha256(make_source(Scheme.NPM, "is-number@7.0.0", None), context)
    fetched = fetch_source(make_source(Scheme.NPM, "is-number@7.0.0", sha256), context, [].append)
    assert fetched.filename == "is-number-7.0.0.tgz"


@pytest.mark.network
def test_debian_upstream_tarball_is_fetched_without_root(tmp_path: Path) -> None:
    """Stead keeps its own package index, which the second fetch does not refresh."""
    context = make_context(tmp_path)
    sha256 = discover_sha256(make_source(Scheme.DEBIAN, "hello", None), context)
    updated = (tmp_path / "src/apt/updated").stat().st_mtime_ns
    SourceCache(context.cache).path_for(sha256).unlink()
    fetched = fetch_source(make_source(Scheme.DEBIAN, "hello", sha256), context, [].append)
    assert fetched.filename.startswith("hello_")
    assert ".orig.tar." in fetched.filename
    assert (tmp_path / "src/apt/updated").stat().st_mtime_ns == updated
    missing_pin = Pin(
        scheme=Scheme.DEBIAN, locator="hello", sha256="0" * 64, debian_file="no-such-file.tar.gz"
    )
    with pytest.raises(NotFoundError, match="available files: hello_"):
        fetch_source(Source(pins=(missing_pin,)), context, [].append)


@pytest.mark.network
def test_debian_binary_package_is_fetched_with_its_libraries(tmp_path: Path) -> None:
    """The files are combined into one reproducible archive."""
    context = make_context(tmp_path)
    share_indexes(context.cache)
    sha256 = discover_sha256(make_source(Scheme.DEB, "memcached", None), context)
    SourceCache(context.cache).path_for(sha256).unlink()
    fetched = fetch_source(make_source(Scheme.DEB, "memcached", sha256), context, [].append)
    with tarfile.open(fetched.path) as archive:
        names = archive.getnames()
    assert "usr/bin/memcached" in names
    assert any("/libevent-" in name for name in names)
    assert not any("/libc.so" in name for name in names)


@pytest.mark.network
@pytest.mark.parametrize(
    ("scheme", "locator"),
    [
        (Scheme.PYPI, "six==0.0.0.dev99"),
        (Scheme.NPM, "is-number@99.0.0"),
        (Scheme.DEBIAN, "hello=99:99-99"),
        (Scheme.DEB, "hello=99:99-99"),
    ],
)
def test_unknown_version_raises_not_found(tmp_path: Path, scheme: Scheme, locator: str) -> None:
    """The error must not suggest that a retry could help."""
    context = make_context(tmp_path)
    share_indexes(context.cache)
    with pytest.raises(NotFoundError):
        fetch_source(make_source(scheme, locator, "0" * 64), context, [].append)


@pytest.mark.parametrize("scheme", [Scheme.NPM, Scheme.DEBIAN, Scheme.DEB])
def test_missing_package_manager_error_has_a_next_step(tmp_path: Path, scheme: Scheme) -> None:
    locator = {Scheme.NPM: "is-number@7.0.0", Scheme.DEBIAN: "hello", Scheme.DEB: "hello"}[scheme]
    with pytest.raises(SteadError) as caught:
        fetch_source(
            make_source(scheme, locator, "0" * 64),
            make_context(tmp_path, PATH=str(tmp_path)),
            [].append,
        )
    assert caught.value.next


def test_stead_tokens_are_not_passed_to_package_managers(tmp_path: Path) -> None:
    """The package manager's own variables are still passed."""
    environ = {
        "PATH": os.environ["PATH"],
        "STEAD_TOKEN": "canary",
        "HAB_AUTH_TOKEN": "canary",
        "PIP_INDEX_URL": "kept",
    }
    code, output = run_tool(["env"], cwd=tmp_path, environ=environ, install="")
    assert code == 0
    assert "canary" not in output
    assert "PIP_INDEX_URL=kept" in output


def fake_apt(tmp_path: Path, script: str) -> FetchContext:
    """Return a context in which `apt-get` runs the given shell script."""
    (tmp_path / "bin").mkdir(exist_ok=True)
    (tmp_path / "bin/apt-get").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "bin/apt-get").chmod(0o755)
    return make_context(tmp_path, PATH=f"{tmp_path / 'bin'}:/usr/bin:/bin")


def test_failed_index_update_is_retried(tmp_path: Path) -> None:
    """apt only warns and exits with 0. Treating that as success would break fetches for a day."""
    etc, state, work = tmp_path / "etc", tmp_path / "state", tmp_path / "work"
    (etc / "sources.list.d").mkdir(parents=True)
    (etc / "sources.list").write_text("deb https://deb.example.org/debian stable main\n")
    work.mkdir()
    offline = fake_apt(
        tmp_path, "echo 'W: Failed to fetch https://deb.example.org/ Temporary failure resolving'"
    )
    for _ in range(2):
        with pytest.raises(UnavailableError, match="Temporary failure"):
            debian.prepare_apt(state, etc, work, offline)
    # After a successful update, the second call does not update again.
    online = fake_apt(tmp_path, f"touch {state}/lists/deb_Sources; echo update >>{tmp_path}/calls")
    debian.prepare_apt(state, etc, work, online)
    debian.prepare_apt(state, etc, work, online)
    assert (tmp_path / "calls").read_text() == "update\n"
    os.utime(state / "updated", (0, 0))
    # If the update fails, a stale index is still usable.
    debian.prepare_apt(state, etc, work, fake_apt(tmp_path, "echo 'W: Failed to fetch'"))


def test_an_older_version_is_fetched_when_the_mirror_lacks_the_newest(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The index of a mirror can name files that it has deleted, or has not copied yet."""
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/sources.list").write_text("deb https://deb.example.org/debian stable main\n")
    monkeypatch.setattr(debian, "APT_CONFIG_DIR", tmp_path / "etc")
    source = """
case "$*" in
*update) exit 0 ;;
*=1:2.9-1) echo "E: Failed to fetch https://deb.example.org/web_2.9-1.dsc  404  Not Found"; exit 100 ;;
*=1:2.10-1) echo old >web_2.10.orig.tar.gz ;;
*) echo "E: Failed to fetch https://deb.example.org/web_2.11-1.dsc  404  Not Found"; exit 100 ;;
esac"""  # noqa: E501
    context = fake_apt(tmp_path, source)
    (tmp_path / "bin/apt-cache").write_text(
        "#!/bin/sh\nprintf 'Package: web\\nVersion: 1:%s\\n\\n' 2.9-1 2.11-1 2.10-1\n"
    )
    (tmp_path / "bin/apt-cache").chmod(0o755)
    (tmp_path / "into").mkdir()
    fetched = debian.fetch(
        Pin(scheme=Scheme.DEBIAN, locator="web", sha256="0" * 64), tmp_path / "into", context
    )
    assert fetched.path is not None
    assert (fetched.filename, fetched.path.read_text()) == ("web_2.10.orig.tar.gz", "old\n")
