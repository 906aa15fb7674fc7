"""Known vulnerabilities: the right versions in each ecosystem's order, from folders and zip
files.
"""

from __future__ import annotations

import json
import zipfile
from pathlib import Path
from typing import Any

import pytest

from builder.outputs.attestations.advisory_list import AdvisoryList
from builder.outputs.attestations.audit import audit
from hart.evidence.bundle import beside
from steadlib.errors import FormatError, NotFoundError
from tests.support import forked
from tests.support.builder.workshop import Workshop

HIGH = "CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:N/A:N"  # 7.5


def entry(
    id_: str, ecosystem: str, name: str, *events: dict[str, str], **more: Any
) -> dict[str, Any]:
    """A vulnerability with one range."""
    kind = "SEMVER" if ecosystem in ("Go", "crates.io", "npm") else "ECOSYSTEM"
    package = {"ecosystem": ecosystem, "name": name}
    return {
        "id": id_,
        "summary": f"about {name}",
        "affected": [{"package": package, "ranges": [{"type": kind, "events": [*events]}]}],
        **more,
    }


def listed(folder: Path, *entries: dict[str, Any]) -> AdvisoryList:
    folder.mkdir(parents=True, exist_ok=True)
    for each in entries:
        (folder / f"{each['id']}.json").write_text(json.dumps(each))
    return AdvisoryList(folder)


def found(purl: str, *lists: AdvisoryList) -> list[tuple[str, str]]:
    """Names and fixed versions."""
    return [(each.id, each.fixed) for each in audit({purl: {"acme/web"}}, lists).vulnerabilities]


@pytest.mark.parametrize(
    ("ecosystem", "name", "purl", "fixed", "affected", "safe"),
    [
        (
            "PyPI",
            "Jinja2",
            "pkg:pypi/jinja2",
            "3.0",
            ["2.9", "2.10", "3.0rc1"],
            ["3.0", "3.0.post1"],
        ),
        (
            "npm",
            "@babel/core",
            "pkg:npm/%40babel/core",
            "7.10.0",
            ["7.9.1", "7.10.0-rc.1"],
            ["7.10.0"],
        ),
        (
            "Go",
            "golang.org/x/net",
            "pkg:golang/golang.org/x/net",
            "0.17.0",
            ["v0.9.0", "0.16.9"],
            ["v0.17.0"],
        ),
        ("crates.io", "time", "pkg:cargo/time", "0.2.23", ["0.2.9"], ["0.2.23"]),
        ("Maven", "org.a:b", "pkg:maven/org.a/b", "2.0", ["2.0-rc1", "1.10"], ["2.0", "2.0.1"]),
        ("RubyGems", "rack", "pkg:gem/rack", "2.2.0", ["2.2.0.rc1", "2.1.9"], ["2.2.0"]),
        ("Packagist", "a/b", "pkg:composer/a/b", "5.4.10", ["5.4.9"], ["5.4.10"]),
        (
            "Debian:12",
            "openssl",
            "pkg:deb/debian/openssl",
            "3.0.11-1~deb12u2",
            ["3.0.11-1~deb12u1"],
            ["3.0.11-1"],
        ),
        (
            "Debian:12",
            "redis",
            "pkg:deb/debian/redis",
            "5:7.0.15-1~deb12u10",
            ["5:7.0.15-1~deb12u9"],
            ["5:7.0.15-1~deb12u10"],
        ),
        (
            "Rocky Linux:9",
            "zlib",
            "pkg:rpm/rocky/zlib",
            "0:1.2.11-40.el9",
            ["1.2.11-9.el9"],
            ["1.2.11-40.el9", "1.2.11-41.el9"],
        ),
        ("Bitnami", "redis", "pkg:generic/redis", "7.2.4", ["7.2.3"], ["7.2.4"]),
    ],
)
def test_versions_are_compared_in_the_order_of_their_ecosystem(
    tmp_path: Path,
    ecosystem: str,
    name: str,
    purl: str,
    fixed: str,
    affected: list[str],
    safe: list[str],
) -> None:
    there = listed(tmp_path, entry("X-1", ecosystem, name, {"introduced": "0"}, {"fixed": fixed}))
    for version in affected:
        assert found(f"{purl}@{version}", there) == [("X-1", fixed)], version
    for version in safe:
        assert found(f"{purl}@{version}", there) == [], version


def test_ranges_have_gaps_last_versions_and_listed_versions(tmp_path: Path) -> None:
    """The examples of the format's description."""
    gaps = (
        {"introduced": "1.0.0"},
        {"fixed": "1.0.2"},
        {"introduced": "3.0.0"},
        {"fixed": "3.2.5"},
    )
    there = listed(
        tmp_path,
        entry("X-1", "npm", "gaps", *gaps),
        entry("X-2", "npm", "last", {"introduced": "0"}, {"last_affected": "2.1.214"}),
    )
    expected = {
        "0.9.0": [],
        "1.0.1": [("X-1", "1.0.2")],
        "1.0.2": [],
        "2.0.0": [],
        "3.0.0": [("X-1", "3.2.5")],
        "3.2.5": [],
    }
    assert {version: found(f"pkg:npm/gaps@{version}", there) for version in expected} == expected
    assert found("pkg:npm/last@2.1.214", there) == [("X-2", "")]
    assert found("pkg:npm/last@2.1.215", there) == []
    by_list = {
        "id": "X-3",
        "affected": [{"package": {"ecosystem": "PyPI", "name": "odd"}, "versions": ["2019a"]}],
    }
    assert found("pkg:pypi/odd@2019a", listed(tmp_path / "more", by_list)) == [("X-3", "")]


def test_a_distributions_other_releases_and_withdrawn_entries_do_not_count(tmp_path: Path) -> None:
    there = listed(
        tmp_path,
        entry("X-1", "Debian:11", "zlib", {"introduced": "0"}),
        entry("X-2", "PyPI", "six", {"introduced": "0"}, withdrawn="2026-01-01T00:00:00Z"),
    )
    assert found("pkg:deb/debian/zlib1g@1.2-1?distro=debian-12&upstream=zlib", there) == []
    assert found("pkg:deb/debian/zlib1g@1.2-1?distro=debian-11&upstream=zlib", there) == [
        ("X-1", "")
    ]
    assert found("pkg:pypi/six@1.0", there) == []
    # two releases of Debian have other fixes for the same package; the version says which release
    # it is of
    fixes = (("12", "5:7.0.15-1~deb12u10"), ("13", "5:8.0.2-3+deb13u1"))
    both = listed(
        tmp_path / "fixes",
        *(
            entry(f"D-{n}", f"Debian:{n}", "redis", {"introduced": "0"}, {"fixed": at})
            for n, at in fixes
        ),
    )
    assert found("pkg:deb/debian/redis@5:7.0.15-1~deb12u10", both) == []


@pytest.mark.parametrize("names_itself", [True, False])
@pytest.mark.parametrize(
    ("purl", "entries"),
    [
        (
            "pkg:deb/debian/redis@5:7.0.15-1~deb12u10",
            {"Debian:12": "5:7.0.15-1~deb12u10", "Debian:13": "5:8.0.2-3+deb13u1"},
        ),
        (
            "pkg:apk/alpine/busybox@1.36.1-r5?distro=alpine-3.18.4",
            {"Alpine:v3.18": "1.36.1-r5", "Alpine:v3.19": "1.36.1-r15"},
        ),
        (
            "pkg:deb/ubuntu/openssl@3.0.2-0ubuntu1.10?distro=ubuntu-22.04",
            {"Ubuntu:22.04:LTS": "3.0.2-0ubuntu1.10", "Ubuntu:24.04:LTS": "3.1"},
        ),
        (
            # its service packs have the same number
            "pkg:rpm/openEuler/zlib@1.2.11-r5?distro=openEuler-22.03",
            {"openEuler:22.03-LTS-SP1": "0:1.2.11-r5", "openEuler:24.03-LTS": "0:1.3"},
        ),
    ],
)
def test_the_list_of_a_distributions_own_release_counts(
    purl: str, entries: dict[str, str], names_itself: bool, tmp_path: Path
) -> None:
    """Also where an entry has the package's URL, which is the same for all releases."""
    plain, name = purl.partition("@")[0], purl.partition("@")[0].rpartition("/")[2]
    made = [
        entry(f"X-{n}", of, name, {"introduced": "0"}, {"fixed": at})
        for n, (of, at) in enumerate(entries.items())
    ]
    for each in made if names_itself else ():
        each["affected"][0]["package"]["purl"] = f"{plain}?arch=source"
    there = listed(tmp_path, *made)
    assert found(purl, there) == []
    older = (
        purl.replace("deb12u10", "deb12u9").replace("-r5", "-r4").replace("ubuntu1.10", "ubuntu1.9")
    )
    assert found(older, there) == [("X-0", next(iter(entries.values())))]


def test_a_release_that_is_named_by_a_word_is_compared_with_all(tmp_path: Path) -> None:
    """Lists have numbers. Without a comparison every package would look safe."""
    there = listed(tmp_path, entry("X-1", "Debian:12", "zlib", {"introduced": "0"}))
    assert found("pkg:deb/debian/zlib@1.2-1?distro=bookworm", there) == [("X-1", "")]


def test_packages_of_red_hats_relatives_are_found_by_their_source_and_their_own_name(
    tmp_path: Path,
) -> None:
    """Rocky's list has the names of sources, AlmaLinux's those of built packages; both have the
    epoch.
    """
    begins = {"introduced": "0"}
    there = listed(
        tmp_path,
        entry("RLSA-1", "Rocky Linux:9", "openssl", begins, {"fixed": "1:3.0.7-25.el9_3"}),
        entry("RLSA-2", "Rocky Linux:8", "openssl", begins),
        entry("ALSA-1", "AlmaLinux:9", "openssl-libs", begins, {"fixed": "1:3.0.7-25.el9_3"}),
        entry(
            "RHSA-1",
            "Red Hat:enterprise_linux:9::baseos",
            "openssl-libs",
            begins,
            {"fixed": "1:3.0.7-25.el9_3"},
        ),
    )
    fixed = "1:3.0.7-25.el9_3"
    for distribution, name in (("rocky", "RLSA-1"), ("almalinux", "ALSA-1"), ("rhel", "RHSA-1")):
        purl = (
            f"pkg:rpm/{distribution}/openssl-libs@3.0.7-{{}}?distro={distribution}-9.3&epoch=1&"
            "upstream=openssl-3.0.7-24.el9.src.rpm"
        )
        assert found(purl.format("24.el9"), there) == [(name, fixed)]
        assert found(purl.format("25.el9_3"), there) == []


def test_what_no_list_is_about_is_named(tmp_path: Path) -> None:
    """Else a package of such a distribution would seem to have no vulnerability."""
    there = listed(tmp_path, entry("X-1", "PyPI", "six", {"introduced": "0"}))
    report = audit(
        {
            "pkg:rpm/fedora/openssl-libs@3.0.7-1?distro=fedora-39&epoch=1": {"x"},
            "pkg:pypi/flask@3.0": {"x"},
        },
        [there],
    )
    assert report.unchecked == ["openssl-libs 1:3.0.7-1"]


def test_the_same_vulnerability_in_two_lists_is_reported_once_and_the_worst_first(
    tmp_path: Path,
) -> None:
    begins = {"introduced": "0"}
    first = listed(
        tmp_path / "1",
        entry(
            "GHSA-1", "PyPI", "a", begins, aliases=["CVE-1"], database_specific={"severity": "LOW"}
        ),
    )
    second = listed(
        tmp_path / "2",
        entry(
            "PYSEC-1",
            "PyPI",
            "a",
            begins,
            {"fixed": "9"},
            aliases=["CVE-1"],
            severity=[{"type": "CVSS_V3", "score": HIGH}],
        ),
        entry("PYSEC-2", "PyPI", "b", begins, database_specific={"severity": "CRITICAL"}),
    )
    report = audit({"pkg:pypi/a@1": {"x"}, "pkg:pypi/b@1": {"x"}}, [first, second])
    shown = [
        (each.id, str(each.severity), each.score, each.fixed) for each in report.vulnerabilities
    ]
    assert shown == [("PYSEC-2", "critical", None, ""), ("PYSEC-1", "high", 7.5, "9")]
    assert report.advisories == 3


def test_a_damaged_or_empty_list_is_an_error(tmp_path: Path) -> None:
    """An audit with a part of a list would pass wrongly."""
    with pytest.raises(NotFoundError, match="no OSV advisories"):
        found("pkg:pypi/a@1", listed(tmp_path / "empty"))
    damaged = listed(tmp_path / "damaged", entry("X-1", "PyPI", "a", {"introduced": "0"}))
    (tmp_path / "damaged/X-1.json").write_text('{"id": "X-1", "name": "a"')
    with pytest.raises(FormatError, match="not valid JSON"):
        found("pkg:pypi/a@1", damaged)
    (tmp_path / "half.zip").write_bytes(b"PK\x03\x04 and nothing else")
    with pytest.raises(FormatError, match="zip"):
        found("pkg:pypi/a@1", AdvisoryList(tmp_path / "half.zip"))


@pytest.mark.slow
def test_the_command_finds_what_a_build_put_into_a_package(tmp_path: Path) -> None:
    """In an artifact, and installed, also without evidence; the exit code is for CI."""
    workshop = Workshop(tmp_path)
    made = (
        "mkdir -p $out/six-1.15.0.dist-info; printf 'Name: six\\\\nVersion: "
        "1.15.0\\\\n\\\\n' > $out/six-1.15.0.dist-info/METADATA"
    )
    built = workshop.build(
        workshop.plan(f'[package]\nname = "web"\nversion = "1.0"\n[steps]\ninstall = "{made}"\n')
    )
    severity = [{"type": "CVSS_V3", "score": HIGH}]
    there = entry(
        "PYSEC-1",
        "PyPI",
        "six",
        {"introduced": "0"},
        {"fixed": "1.16.0"},
        aliases=["CVE-1"],
        severity=severity,
    )
    with zipfile.ZipFile(tmp_path / "all.zip", "w") as archive:
        archive.writestr("PYSEC-1.json", json.dumps(there))
    env = {
        "PATH": "/usr/bin:/bin",
        "STEAD_ROOT": str(workshop.root.path),
        "STEAD_KEYS": str(workshop.keys.path),
    }
    words = ("pkg", "audit", "--database", str(tmp_path / "all.zip"))

    done = forked.stead(*words, str(built.result), "--json", env=env)
    assert done.returncode == 12, done.stderr
    (row,) = json.loads(done.stdout)["vulnerabilities"]
    assert (row["id"], row["severity"], row["version"], row["fixed"]) == (
        "PYSEC-1",
        "high",
        "1.15.0",
        "1.16.0",
    )
    assert row["packages"] == [str(built.ident)]
    workshop.install(built)
    beside(built.path).unlink()
    for more, code in (
        ((), 12),
        (("acme/web",), 12),
        (("--fail-on", "critical"), 0),
        (("--ignore", "CVE-1"), 0),
    ):
        assert forked.stead(*words, *more, env=env).returncode == code, more
