"""Sources from git repositories: repositories of the test on this machine."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from builder.plan.source import Pin, Scheme, Source
from builder.source.fetch import fetch_source
from builder.source.scheme import FetchContext
from builder.source.unpack import unpack
from steadlib.errors import DeniedError, NotFoundError, PlanError, SteadError, UnavailableError
from tests.support.builder.workshop import Workshop
from tests.support.forward_proxy import forward_proxy

AUTHOR = {
    f"GIT_{role}_{what}": value
    for role in ("AUTHOR", "COMMITTER")
    for what, value in (("NAME", "a"), ("EMAIL", "a@example.org"))
}


def git(folder: Path, *argv: str) -> str:
    """Run git without the settings of whoever runs the tests."""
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


def repository(folder: Path, **files: str) -> str:
    """A new commit with some files; its name."""
    folder.mkdir(exist_ok=True)
    git(folder, "init", "--quiet")
    for name, text in files.items():
        (folder / name.replace("_dot_", ".")).write_text(text)
    git(folder, "add", "--all")
    git(folder, "commit", "--quiet", "--message=a")
    return git(folder, "rev-parse", "HEAD")


def around(tmp_path: Path, *, allow_private: bool = True) -> FetchContext:
    return FetchContext(
        plan_dir=tmp_path,
        cache=tmp_path / "cache",
        environ=dict(os.environ),
        allow_private=allow_private,
    )


def pin(folder: Path, commit: str, *, submodules: bool = False) -> Source:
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


def test_a_commit_gives_its_files_as_they_are_stored(tmp_path: Path) -> None:
    """Also an older one; attributes of the repository change nothing, and the second time it comes
    from the cache.
    """
    origin = tmp_path / "web"
    commit = repository(
        origin,
        _dot_gitattributes="* text eol=crlf export-subst\nx export-ignore\n",
        x="1\n$Format:%H$\n",
    )
    repository(origin, x="2\n")
    got = fetch_source(pin(origin, commit), around(tmp_path), [].append)
    unpack(got.path, tmp_path / "src", name=got.filename, strip=1)
    assert (tmp_path / "src/x").read_bytes() == b"1\n$Format:%H$\n"
    said: list[str] = []
    origin.rename(tmp_path / "gone")
    assert fetch_source(pin(origin, commit), around(tmp_path), said.append).sha256 == got.sha256
    assert said[0].endswith("cached")


def test_submodules_come_only_if_wanted(tmp_path: Path) -> None:
    """From the commits that the repository names, with addresses relative to its own."""
    repository(tmp_path / "library", code="1")
    top = tmp_path / "web"
    repository(top, main="1")
    git(top, "submodule", "--quiet", "add", "../library", "lib/own")
    commit = repository(top)
    for wanted in (False, True):
        got = fetch_source(pin(top, commit, submodules=wanted), around(tmp_path), [].append)
        unpack(got.path, tmp_path / f"src-{wanted}", name=got.filename, strip=1)
        assert (tmp_path / f"src-{wanted}/lib/own/code").is_file() == wanted


def test_other_addresses_and_commits_are_refused(tmp_path: Path) -> None:
    """A repository of this machine needs permission; a commit must be there."""
    commit = repository(tmp_path / "web", x="1")
    with pytest.raises(DeniedError, match="is a local repository"):
        fetch_source(
            pin(tmp_path / "web", commit), around(tmp_path, allow_private=False), [].append
        )
    with pytest.raises(NotFoundError, match="has no commit"):
        fetch_source(pin(tmp_path / "web", "1" * 40), around(tmp_path), [].append)


@pytest.mark.slow
def test_a_plan_sh_names_a_commit_in_the_address(tmp_path: Path) -> None:
    """The commit is the checksum; one in the plan is compared too."""
    workshop, commit = Workshop(tmp_path), repository(tmp_path / "web", x="1")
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
    for other, sha256, fault in (
        (f"{address}#{commit}", "a" * 64, "checksum mismatch"),
        ("git+https://example.org/web", "", "is not of the form"),
        (f"git+ext://example.org/web#{commit}", "", "is not of the form"),
    ):
        folder = workshop.plan(text.format(address=other, sha256=sha256), file="plan.sh")
        with pytest.raises(SteadError, match=fault):
            workshop.build(folder, allow_private=True, release="20260102030406")


def test_a_plan_names_a_commit(tmp_path: Path) -> None:
    """Without one, the plan is wrong."""
    workshop, commit = Workshop(tmp_path), repository(tmp_path / "web", x="1")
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
    for url, given, fault in (
        ("https://example.org/web", "", "commit is missing"),
        (
            "https://example.org/web",
            'commit = "main"',
            "'main' is not a full commit ID .40 lowercase hex digits",
        ),
        ("ext::sh -c id", f'commit = "{commit}"', "is not an https URL"),
    ):
        with pytest.raises(PlanError, match=fault):
            workshop.build(workshop.plan(text.format(url=url, commit=given), name="wrong"))


def test_a_repository_is_fetched_through_the_proxy(tmp_path: Path) -> None:
    """Also one whose name only the proxy can resolve; its password is no word of a command that
    other users see.
    """
    with forward_proxy() as proxy:
        proxy.status = 407
        environ = {
            **os.environ,
            "HTTPS_PROXY": proxy.url.replace("//", "//ann:secret@"),
            "NO_PROXY": "other.invalid",
        }
        place = FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ=environ)
        wanted = Pin(
            scheme=Scheme.GIT,
            locator="https://git.invalid/web.git",
            sha256=None,
            commit="1" * 40,
            submodules=False,
        )
        with pytest.raises(UnavailableError, match="could not be fetched") as caught:
            fetch_source(Source(pins=(wanted,)), place, [].append)
    assert set(proxy.asked) == {"CONNECT git.invalid:443"}
    assert "Basic YW5uOnNlY3JldA==" in proxy.logins
    assert "secret" not in str(caught.value)
