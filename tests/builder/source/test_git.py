"""Tests for Git sources, using temporary local repositories."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from builder.plan.source import Pin, Scheme, Source
from builder.source.fetch import fetch_source
from builder.source.scheme import FetchContext
from builder.source.unpack import unpack
from steadlib.errors import PlanError, SteadError, UnavailableError
from tests.support.builder.workshop import Workshop
from tests.support.errors import raises_error
from tests.support.forward_proxy import forward_proxy

AUTHOR = {
    f"GIT_{role}_{field}": value
    for role in ("AUTHOR", "COMMITTER")
    for field, value in (("NAME", "a"), ("EMAIL", "a@example.org"))
}


def git(folder: Path, *argv: str) -> str:
    """Run Git without the user's or the system's configuration."""
    environ = {
        "PATH": os.environ["PATH"],
        "HOME": str(folder),
        "GIT_CONFIG_NOSYSTEM": "1",
        **AUTHOR,
    }
    options = ("-c", "protocol.file.allow=always", "-c", "init.defaultBranch=main")
    return subprocess.run(
        ["git", *options, *argv],
        cwd=folder,
        env=environ,
        check=True,
        capture_output=True,
        text=True,
    ).stdout.strip()


def commit_files(folder: Path, **files: str) -> str:
    """Commit the files, creating the repository if needed, and return the commit ID."""
    folder.mkdir(exist_ok=True)
    git(folder, "init", "--quiet")
    for name, text in files.items():
        (folder / name.replace("_dot_", ".")).write_text(text)
    git(folder, "add", "--all")
    git(folder, "commit", "--quiet", "--message=a")
    return git(folder, "rev-parse", "HEAD")


def make_context(tmp_path: Path, *, allow_private: bool = True) -> FetchContext:
    return FetchContext(
        plan_dir=tmp_path,
        cache=tmp_path / "cache",
        environ=dict(os.environ),
        allow_private=allow_private,
    )


def make_source(folder: Path, commit: str, *, submodules: bool = False) -> Source:
    return Source(
        pins=(
            Pin(
                scheme=Scheme.GIT,
                locator=folder.as_uri(),
                sha256=None,
                commit=commit,
                submodules=submodules,
            ),
        )
    )


def test_commit_is_fetched_verbatim_and_cached(tmp_path: Path) -> None:
    """The commit need not be the latest, and .gitattributes does not alter the files."""
    origin = tmp_path / "web"
    commit = commit_files(
        origin,
        _dot_gitattributes="* text eol=crlf export-subst\nx export-ignore\n",
        x="1\n$Format:%H$\n",
    )
    commit_files(origin, x="2\n")
    fetched = fetch_source(make_source(origin, commit), make_context(tmp_path), [].append)
    unpack(fetched.path, tmp_path / "src", name=fetched.filename, strip=1)
    assert (tmp_path / "src/x").read_bytes() == b"1\n$Format:%H$\n"
    messages: list[str] = []
    origin.rename(tmp_path / "gone")
    assert (
        fetch_source(make_source(origin, commit), make_context(tmp_path), messages.append).sha256
        == fetched.sha256
    )
    assert messages[0].endswith("cached")


def test_submodules_are_fetched_only_on_request(tmp_path: Path) -> None:
    """Submodules use the recorded commits, and their URLs are relative to the parent's URL."""
    commit_files(tmp_path / "library", code="1")
    parent = tmp_path / "web"
    commit_files(parent, main="1")
    git(parent, "submodule", "--quiet", "add", "../library", "lib/own")
    commit = commit_files(parent)
    for with_submodules in (False, True):
        fetched = fetch_source(
            make_source(parent, commit, submodules=with_submodules),
            make_context(tmp_path),
            [].append,
        )
        unpack(fetched.path, tmp_path / f"src-{with_submodules}", name=fetched.filename, strip=1)
        assert (tmp_path / f"src-{with_submodules}/lib/own/code").is_file() == with_submodules


def test_local_repository_without_permission_and_unknown_commit_are_rejected(
    tmp_path: Path,
) -> None:
    commit = commit_files(tmp_path / "web", x="1")
    with raises_error("denied", reason="local_repository"):
        fetch_source(
            make_source(tmp_path / "web", commit),
            make_context(tmp_path, allow_private=False),
            [].append,
        )
    with raises_error("not_found", reason="unknown_commit"):
        fetch_source(make_source(tmp_path / "web", "1" * 40), make_context(tmp_path), [].append)


@pytest.mark.slow
def test_plan_sh_takes_the_commit_from_the_url_fragment(tmp_path: Path) -> None:
    """The commit ID serves as the checksum, but `pkg_shasum` is verified too if it is set."""
    workshop, commit = Workshop(tmp_path), commit_files(tmp_path / "web", x="1")
    address = f"git+{(tmp_path / 'web').as_uri()}"
    text = """
        pkg_name=shop
        pkg_version=1
        pkg_source="{address}"
        pkg_shasum={sha256}
        do_build() {{ return 0; }}
        do_install() {{ cp x "$pkg_prefix/"; }}
        """
    folder = workshop.plan(text.format(address=f"{address}#{commit}", sha256=""), file="plan.sh")
    assert (workshop.install(workshop.build(folder, allow_private=True)).path / "x").is_file()
    for source_url, sha256, message in (
        (f"{address}#{commit}", "a" * 64, "checksum mismatch"),
        ("git+https://example.org/web", "", "is not of the form"),
        (f"git+ext://example.org/web#{commit}", "", "is not of the form"),
    ):
        folder = workshop.plan(text.format(address=source_url, sha256=sha256), file="plan.sh")
        with pytest.raises(SteadError, match=message):
            workshop.build(folder, allow_private=True, release="20260102030406")


def test_plan_toml_requires_a_full_commit_id_and_a_supported_url(tmp_path: Path) -> None:
    workshop, commit = Workshop(tmp_path), commit_files(tmp_path / "web", x="1")
    text = """
        [package]
        name = "shop"
        version = "1"
        [[source]]
        git = "{url}"
        {commit}
        into = "web"
        [steps]
        install = 'cp web/x "$out/"'
        """
    folder = workshop.plan(
        text.format(url=(tmp_path / "web").as_uri(), commit=f'commit = "{commit}"')
    )
    assert (workshop.install(workshop.build(folder, allow_private=True)).path / "x").is_file()
    for url, commit_line, message in (
        ("https://example.org/web", "", "commit is missing"),
        (
            "https://example.org/web",
            'commit = "main"',
            "'main' is not a full commit ID .40 lowercase hex digits",
        ),
        ("ext::sh -c id", f'commit = "{commit}"', "is not an https URL"),
    ):
        with pytest.raises(PlanError, match=message):
            workshop.build(workshop.plan(text.format(url=url, commit=commit_line), name="wrong"))


def test_a_repository_is_fetched_through_the_proxy(tmp_path: Path) -> None:
    """Only the proxy needs to resolve the host name, and its password must not be exposed."""
    with forward_proxy() as proxy:
        proxy.status = 407
        environ = {
            **os.environ,
            "HTTPS_PROXY": proxy.url.replace("//", "//ann:secret@"),
            "NO_PROXY": "other.invalid",
        }
        context = FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ=environ)
        pin = Pin(
            scheme=Scheme.GIT,
            locator="https://git.invalid/web.git",
            sha256=None,
            commit="1" * 40,
            submodules=False,
        )
        with pytest.raises(UnavailableError, match="could not be fetched") as caught:
            fetch_source(Source(pins=(pin,)), context, [].append)
    assert set(proxy.asked) == {"CONNECT git.invalid:443"}
    assert "Basic YW5uOnNlY3JldA==" in proxy.logins  # "ann:secret" in Base64.
    assert "secret" not in str(caught.value)
