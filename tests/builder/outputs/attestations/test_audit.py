"""Tests for `stead pkg audit`, which matches package URLs against OSV vulnerability advisories."""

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
from tests.support.errors import raises_error

HIGH = "CVSS:3.1/AV:N/AC:L/PR:N/UI:N/S:U/C:H/I:N/A:N"  # This vector has a CVSS score of 7.5.


def make_advisory(
    id_: str, ecosystem: str, name: str, *events: dict[str, str], **fields: Any
) -> dict[str, Any]:
    """Return an OSV advisory with one affected version range."""
    kind = "SEMVER" if ecosystem in ("Go", "crates.io", "npm") else "ECOSYSTEM"
    package = {"ecosystem": ecosystem, "name": name}
    return {
        "id": id_,
        "summary": f"about {name}",
        "affected": [{"package": package, "ranges": [{"type": kind, "events": [*events]}]}],
        **fields,
    }


def write_database(directory: Path, *entries: dict[str, Any]) -> AdvisoryList:
    directory.mkdir(parents=True, exist_ok=True)
    for advisory in entries:
        (directory / f"{advisory['id']}.json").write_text(json.dumps(advisory))
    return AdvisoryList(directory)


def find_vulnerabilities(purl: str, *lists: AdvisoryList) -> list[tuple[str, str]]:
    """Return the ID and fixed version of each advisory that affects the package."""
    return [
        (finding.id, finding.fixed)
        for finding in audit({purl: {"acme/web"}}, lists).vulnerabilities
    ]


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
    database = write_database(
        tmp_path, make_advisory("X-1", ecosystem, name, {"introduced": "0"}, {"fixed": fixed})
    )
    for version in affected:
        assert find_vulnerabilities(f"{purl}@{version}", database) == [("X-1", fixed)], version
    for version in safe:
        assert find_vulnerabilities(f"{purl}@{version}", database) == [], version


def test_disjoint_ranges_last_affected_and_explicit_versions_are_matched(tmp_path: Path) -> None:
    """The examples come from the OSV specification."""
    gaps = (
        {"introduced": "1.0.0"},
        {"fixed": "1.0.2"},
        {"introduced": "3.0.0"},
        {"fixed": "3.2.5"},
    )
    database = write_database(
        tmp_path,
        make_advisory("X-1", "npm", "gaps", *gaps),
        make_advisory("X-2", "npm", "last", {"introduced": "0"}, {"last_affected": "2.1.214"}),
    )
    expected = {
        "0.9.0": [],
        "1.0.1": [("X-1", "1.0.2")],
        "1.0.2": [],
        "2.0.0": [],
        "3.0.0": [("X-1", "3.2.5")],
        "3.2.5": [],
    }
    assert {
        version: find_vulnerabilities(f"pkg:npm/gaps@{version}", database) for version in expected
    } == expected
    assert find_vulnerabilities("pkg:npm/last@2.1.214", database) == [("X-2", "")]
    assert find_vulnerabilities("pkg:npm/last@2.1.215", database) == []
    by_list = {
        "id": "X-3",
        "affected": [{"package": {"ecosystem": "PyPI", "name": "odd"}, "versions": ["2019a"]}],
    }
    assert find_vulnerabilities(
        "pkg:pypi/odd@2019a", write_database(tmp_path / "more", by_list)
    ) == [("X-3", "")]


def test_withdrawn_advisories_and_other_distribution_releases_are_ignored(tmp_path: Path) -> None:
    database = write_database(
        tmp_path,
        make_advisory("X-1", "Debian:11", "zlib", {"introduced": "0"}),
        make_advisory("X-2", "PyPI", "six", {"introduced": "0"}, withdrawn="2026-01-01T00:00:00Z"),
    )
    assert (
        find_vulnerabilities("pkg:deb/debian/zlib1g@1.2-1?distro=debian-12&upstream=zlib", database)
        == []
    )
    assert find_vulnerabilities(
        "pkg:deb/debian/zlib1g@1.2-1?distro=debian-11&upstream=zlib", database
    ) == [("X-1", "")]
    assert find_vulnerabilities("pkg:pypi/six@1.0", database) == []
    # Each Debian release has its own fix. The version suffix identifies the release.
    fixes = (("12", "5:7.0.15-1~deb12u10"), ("13", "5:8.0.2-3+deb13u1"))
    both = write_database(
        tmp_path / "fixes",
        *(
            make_advisory(
                f"D-{n}", f"Debian:{n}", "redis", {"introduced": "0"}, {"fixed": fixed_version}
            )
            for n, fixed_version in fixes
        ),
    )
    assert find_vulnerabilities("pkg:deb/debian/redis@5:7.0.15-1~deb12u10", both) == []


@pytest.mark.parametrize("has_purl", [True, False])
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
            # openEuler's service packs share the release number.
            "pkg:rpm/openEuler/zlib@1.2.11-r5?distro=openEuler-22.03",
            {"openEuler:22.03-LTS-SP1": "0:1.2.11-r5", "openEuler:24.03-LTS": "0:1.3"},
        ),
    ],
)
def test_only_advisories_for_the_same_distribution_release_match(
    purl: str, entries: dict[str, str], has_purl: bool, tmp_path: Path
) -> None:
    """This holds even if an advisory has a package URL, which is the same for all releases."""
    plain, name = purl.partition("@")[0], purl.partition("@")[0].rpartition("/")[2]
    advisories = [
        make_advisory(f"X-{n}", ecosystem, name, {"introduced": "0"}, {"fixed": fixed_version})
        for n, (ecosystem, fixed_version) in enumerate(entries.items())
    ]
    for advisory in advisories if has_purl else ():
        advisory["affected"][0]["package"]["purl"] = f"{plain}?arch=source"
    database = write_database(tmp_path, *advisories)
    # The package has the fix for its own distribution release, which is the first entry.
    assert find_vulnerabilities(purl, database) == []
    # One version earlier, it is affected only by that release's advisory.
    older = (
        purl.replace("deb12u10", "deb12u9").replace("-r5", "-r4").replace("ubuntu1.10", "ubuntu1.9")
    )
    assert find_vulnerabilities(older, database) == [("X-0", next(iter(entries.values())))]


def test_release_codename_matches_advisories_for_all_releases(tmp_path: Path) -> None:
    """Advisories use release numbers, so an exact match would make every package look safe."""
    database = write_database(
        tmp_path, make_advisory("X-1", "Debian:12", "zlib", {"introduced": "0"})
    )
    assert find_vulnerabilities("pkg:deb/debian/zlib@1.2-1?distro=bookworm", database) == [
        ("X-1", "")
    ]


def test_rpm_is_matched_by_source_and_binary_package_name(
    tmp_path: Path,
) -> None:
    """Rocky Linux lists source packages and AlmaLinux binary packages. Both include the epoch."""
    introduced = {"introduced": "0"}
    database = write_database(
        tmp_path,
        make_advisory(
            "RLSA-1", "Rocky Linux:9", "openssl", introduced, {"fixed": "1:3.0.7-25.el9_3"}
        ),
        make_advisory("RLSA-2", "Rocky Linux:8", "openssl", introduced),
        make_advisory(
            "ALSA-1", "AlmaLinux:9", "openssl-libs", introduced, {"fixed": "1:3.0.7-25.el9_3"}
        ),
        make_advisory(
            "RHSA-1",
            "Red Hat:enterprise_linux:9::baseos",
            "openssl-libs",
            introduced,
            {"fixed": "1:3.0.7-25.el9_3"},
        ),
    )
    fixed = "1:3.0.7-25.el9_3"
    for distribution, name in (("rocky", "RLSA-1"), ("almalinux", "ALSA-1"), ("rhel", "RHSA-1")):
        purl = (
            f"pkg:rpm/{distribution}/openssl-libs@3.0.7-{{}}?distro={distribution}-9.3&epoch=1&"
            "upstream=openssl-3.0.7-24.el9.src.rpm"
        )
        assert find_vulnerabilities(purl.format("24.el9"), database) == [(name, fixed)]
        assert find_vulnerabilities(purl.format("25.el9_3"), database) == []


def test_package_without_a_matching_database_is_reported_as_unchecked(tmp_path: Path) -> None:
    """Otherwise it would appear to have no vulnerabilities."""
    database = write_database(tmp_path, make_advisory("X-1", "PyPI", "six", {"introduced": "0"}))
    report = audit(
        {
            "pkg:rpm/fedora/openssl-libs@3.0.7-1?distro=fedora-39&epoch=1": {"x"},
            "pkg:pypi/flask@3.0": {"x"},
        },
        [database],
    )
    assert report.unchecked == ["openssl-libs 1:3.0.7-1"]


def test_vulnerabilities_are_deduplicated_and_sorted_by_severity(
    tmp_path: Path,
) -> None:
    introduced = {"introduced": "0"}
    first = write_database(
        tmp_path / "1",
        make_advisory(
            "GHSA-1",
            "PyPI",
            "a",
            introduced,
            aliases=["CVE-1"],
            database_specific={"severity": "LOW"},
        ),
    )
    second = write_database(
        tmp_path / "2",
        make_advisory(
            "PYSEC-1",
            "PyPI",
            "a",
            introduced,
            {"fixed": "9"},
            aliases=["CVE-1"],
            severity=[{"type": "CVSS_V3", "score": HIGH}],
        ),
        make_advisory(
            "PYSEC-2", "PyPI", "b", introduced, database_specific={"severity": "CRITICAL"}
        ),
    )
    report = audit({"pkg:pypi/a@1": {"x"}, "pkg:pypi/b@1": {"x"}}, [first, second])
    summary = [
        (finding.id, str(finding.severity), finding.score, finding.fixed)
        for finding in report.vulnerabilities
    ]
    # GHSA-1 and PYSEC-1 both describe CVE-1, so only the more severe one is listed.
    assert summary == [("PYSEC-2", "critical", None, ""), ("PYSEC-1", "high", 7.5, "9")]
    assert report.advisories == 3


def test_corrupt_or_empty_database_is_an_error(tmp_path: Path) -> None:
    """An audit against an incomplete database could wrongly pass."""
    with pytest.raises(NotFoundError, match="no OSV advisories"):
        find_vulnerabilities("pkg:pypi/a@1", write_database(tmp_path / "empty"))
    damaged = write_database(
        tmp_path / "damaged", make_advisory("X-1", "PyPI", "a", {"introduced": "0"})
    )
    (tmp_path / "damaged/X-1.json").write_text('{"id": "X-1", "name": "a"')
    with pytest.raises(FormatError, match="not valid JSON"):
        find_vulnerabilities("pkg:pypi/a@1", damaged)
    (tmp_path / "half.zip").write_bytes(b"PK\x03\x04 and nothing else")
    with raises_error("format", thing=str(tmp_path / "half.zip")):
        find_vulnerabilities("pkg:pypi/a@1", AdvisoryList(tmp_path / "half.zip"))


@pytest.mark.slow
def test_audit_command_finds_vulnerability_in_artifact_and_installed_package(
    tmp_path: Path,
) -> None:
    """An installed package is audited even without attestations.

    The exit code can fail a CI job.
    """
    workshop = Workshop(tmp_path)
    install_step = (
        "mkdir -p $out/six-1.15.0.dist-info; printf 'Name: six\\\\nVersion: "
        "1.15.0\\\\n\\\\n' > $out/six-1.15.0.dist-info/METADATA"
    )
    built = workshop.build(
        workshop.plan(
            f'[package]\nname = "web"\nversion = "1.0"\n[steps]\ninstall = "{install_step}"\n'
        )
    )
    severity = [{"type": "CVSS_V3", "score": HIGH}]
    advisory = make_advisory(
        "PYSEC-1",
        "PyPI",
        "six",
        {"introduced": "0"},
        {"fixed": "1.16.0"},
        aliases=["CVE-1"],
        severity=severity,
    )
    with zipfile.ZipFile(tmp_path / "all.zip", "w") as archive:
        archive.writestr("PYSEC-1.json", json.dumps(advisory))
    env = {
        "PATH": "/usr/bin:/bin",
        "STEAD_ROOT": str(workshop.root.path),
        "STEAD_KEYS": str(workshop.keys.path),
    }
    command = ("pkg", "audit", "--database", str(tmp_path / "all.zip"))

    result = forked.stead(*command, str(built.result), "--json", env=env)
    # Exit code 12 means that the audit found vulnerabilities.
    assert result.returncode == 12, result.stderr
    (row,) = json.loads(result.stdout)["vulnerabilities"]
    assert (row["id"], row["severity"], row["version"], row["fixed"]) == (
        "PYSEC-1",
        "high",
        "1.15.0",
        "1.16.0",
    )
    assert row["packages"] == [str(built.ident)]
    workshop.install(built)
    # Delete the attestation file.
    beside(built.path).unlink()
    for options, code in (
        ((), 12),
        (("acme/web",), 12),
        (("--fail-on", "critical"), 0),
        (("--ignore", "CVE-1"), 0),
    ):
        assert forked.stead(*command, *options, env=env).returncode == code, options
