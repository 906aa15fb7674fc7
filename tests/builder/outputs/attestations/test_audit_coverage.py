"""The audit matches conda-forge's packages with real advisories, and reports what it skipped."""

import json
import re
import tomllib
import zipfile
from pathlib import Path

import pytest

from builder.cli.audit import show_report
from builder.outputs.attestations.advisory_list import AdvisoryList
from builder.outputs.attestations.audit import audit
from builder.outputs.attestations.core.advisory import parse_purl
from hart.evidence.components import Purl, Selector
from hart.evidence.version_order import parse_upstream_version
from steadlib.errors import FormatError

CHECKOUT = Path(__file__).parents[4]
REAL = CHECKOUT / "tests/vectors/advisories"


def run_audit(database, *purls, ignored=()):
    return audit({purl: {"acme/web"} for purl in purls}, [AdvisoryList(database)], ignored)


def judge(tmp_path, record, package):
    """Return the outcome for a conda-forge package and one NVD record."""
    feed = {"vulnerabilities": [{"cve": {"id": "CVE-1", **record}}]}
    (tmp_path / "feed.json").write_text(json.dumps(feed))
    report = run_audit(tmp_path, f"pkg:conda/{package}")
    if report.gaps:
        return report.gaps[0].reason
    return "affected" if report.vulnerabilities else "safe"


@pytest.mark.parametrize(
    ("advisory", "package", "affected", "safe"),
    [
        ("CVE-2022-3786", "openssl@{}", "3.0.0 3.0.5", "1.1.1w 3.0.7 3.0.10"),
        ("CVE-2024-7264", "libcurl@{}", "7.88.1 8.9.0", "8.9.1 8.10.0"),
        ("CVE-2025-6965", "libsqlite@{}", "3.50.1", "3.50.2"),
        ("CVE-2023-45853", "libzlib@{}", "1.2.13 1.3", "1.3.1"),
        ("CVE-2024-25062", "libxml2@{}", "2.11.6 2.12.4", "2.11.7 2.12.5"),
        ("CVE-2024-3094", "xz@{}", "5.6.0 5.6.1", "5.2.6 5.6.2"),
        ("CVE-2024-37371", "krb5@{}", "1.21.2", "1.21.3"),
        ("CVE-2026-15310", "python@{}?build=h9e4cc4f_0_cpython", "3.12.14", "3.12.15 3.15.0"),
        ("CVE-2025-8714", "libpq@{}", "16.9 17.5", "16.10 17.6 18.0"),
        ("PYSEC-2023-62", "flask@{}?build=pyhd8ed1ab_0", "2.2.3 2.3.1", "2.2.5 2.3.2"),
    ],
)
def test_real_advisory_is_reported_only_for_affected_versions(advisory, package, affected, safe):
    purls = [f"pkg:conda/{package.format(version)}" for version in f"{affected} {safe}".split()]
    report = run_audit(REAL, *purls)
    assert {(row.id, row.version) for row in report.vulnerabilities} == {
        (advisory, version) for version in affected.split()
    }
    assert (report.checked, report.gaps) == (len(purls), [])


def test_real_advisory_without_ranges_leaves_the_affected_version_unchecked():
    purls = ("pkg:conda/libexpat@2.6.2", "pkg:conda/libexpat@2.6.3")
    report = run_audit(REAL, *purls)
    assert report.vulnerabilities == []
    assert [(gap.version, gap.advisories) for gap in report.gaps] == [
        ("2.6.2", ("CVE-2024-45491",))
    ]
    assert run_audit(REAL, *purls, ignored=["CVE-2024-45491"]).checked == 2


def test_nvd_gives_the_score_and_the_fix_in_the_same_series():
    (row,) = run_audit(REAL, "pkg:conda/libxml2@2.12.4").vulnerabilities
    assert (row.score, row.fixed) == (7.5, "2.12.5")


def test_each_component_is_checked_or_has_a_reason(tmp_path):
    """An entry that concerns both PyPI and npm does not make PyPI's database cover npm."""
    for index, ecosystems in enumerate((["PyPI"], ["PyPI", "npm"], ["Debian:11"])):
        affected = [{"package": {"ecosystem": name, "name": "openssl"}} for name in ecosystems]
        (tmp_path / f"{index}.json").write_text(json.dumps({"id": "X", "affected": affected}))
    report = run_audit(
        tmp_path,
        "pkg:conda/gunicorn@23.0.0?build=py312h7900ff3_1",
        "pkg:conda/openssl@3.5.0",
        "pkg:conda/libev@4.33",
        "pkg:npm/express@4.0.0",
        "pkg:deb/debian/zlib@1.2-1?distro=debian-12",
        "pkg:generic/blob",
    )
    assert (report.checked, report.components) == (1, 6)
    assert {gap.component: (gap.reason, gap.database) for gap in report.gaps} == {
        "openssl": ("no-database", "NVD"),
        "libev": ("not-covered", None),
        "express": ("no-database", "npm"),
        "zlib": ("no-database", "Debian"),
        "pkg:generic/blob": ("no-version", None),
    }


def test_report_names_every_unchecked_component(capsys):
    report = run_audit(REAL, *(f"pkg:conda/lib{index}@1" for index in range(30)))
    show_report(report, [], as_json=False)
    assert len(re.findall(r"lib\d+", capsys.readouterr().err)) == 30


@pytest.mark.parametrize(
    ("name", "build", "expected"),
    [
        ("lz4", "py312hf0f0c11_0", ("PyPI", "lz4")),
        ("lz4-c", "h5888daf_1", ("NVD", "lz4")),
        ("pytorch", "cpu_mkl_py312_h1234567_100", ("PyPI", "torch")),
        ("cpython", "py312hd8ed1ab_0", ("NVD", "python")),
        ("python_abi", "8_cp312", (None, "python_abi")),
    ],
)
def test_build_string_identifies_python_packages(name, build, expected):
    component = parse_purl(f"pkg:conda/{name}@1?build={build}")
    assert (component.public_database, component.name) == expected


def test_upstream_versions_order_prereleases_and_patch_letters():
    versions = ["1.1a1", "1.1-beta2", "1.1rc1", "1.1.0", "1.1.0a", "1.1.0z", "1.1.0za", "1.10"]
    keys = [parse_upstream_version(version) for version in versions]
    assert sorted(set(keys)) == keys


@pytest.mark.parametrize(
    ("versions", "outcome"),
    [
        ({"version": ">= 1.6.0, < 1.6.51"}, "affected"),
        ({"version": "< 1.6.50"}, "safe"),
        ({"version": "> 1.6.50"}, "safe"),
        ({"version": "1.6.51", "lessThan": "1.6.51"}, "affected"),
        ({"version": "1.6.51", "lessThanOrEqual": "1.6.51"}, "undecided"),
        ({"version": "1.6.49", "lessThanOrEqual": "1.6.49"}, "safe"),
        ({"version": "1.x"}, "undecided"),
        ({"version": "1.6.50, 1.6.51"}, "undecided"),
        ({"version": "all before the rewrite"}, "undecided"),
    ],
)
def test_reported_ranges_are_read_or_left_undecided(tmp_path, versions, outcome):
    product = {
        "vendor": "pnggroup",
        "product": "libpng",
        "versions": [{"status": "affected", **versions}],
    }
    assert judge(tmp_path, {"affected": [{"affectedData": [product]}]}, "libpng@1.6.50") == outcome


def name_single_versions(form, versions):
    """Return a record that names these Node.js releases as its reporter or NVD's analysts do."""
    if form == "analysts":
        matches = [
            {"vulnerable": True, "criteria": f"cpe:2.3:a:nodejs:node.js:{version}:*"}
            for version in versions
        ]
        return {"configurations": [{"nodes": [{"cpeMatch": matches}]}]}
    rows = [
        {"version": version, "lessThanOrEqual": version, "status": "affected"}
        for version in versions
    ]
    product = {"vendor": "nodejs", "product": "node", "versions": rows}
    return {"affected": [{"affectedData": [product]}]}


@pytest.mark.parametrize("form", ["reporter", "analysts"])
@pytest.mark.parametrize(
    ("version", "outcome"),
    [
        ("22.22.1", "affected"),
        ("22.11.0", "undecided"),
        ("22.0.0", "undecided"),
        ("22.22.2", "safe"),
        ("24.3.1", "affected"),
        ("24.2.0", "safe"),  # The record lists the affected releases of 24.
    ],
)
def test_releases_before_a_single_named_one_are_undecided(tmp_path, form, version, outcome):
    record = name_single_versions(form, ["20.20.1", "22.22.1", "24.3.0", "24.3.1"])
    assert judge(tmp_path, record, f"nodejs@{version}") == outcome


@pytest.mark.parametrize(("text", "outcome"), [("NGINX", "undecided"), ("BIG-IP", "not-covered")])
def test_a_vendors_advisory_without_versions_is_undecided(tmp_path, text, outcome):
    record = {"sourceIdentifier": "f5sirt@f5.com", "descriptions": [{"lang": "en", "value": text}]}
    assert judge(tmp_path, record, "nginx@1.26.0") == outcome


@pytest.mark.parametrize("version", ["3.5.0", "3.5.1a2", "3.5.1-rc.1", "3.5.1", "3.5.1a", "3.5.10"])
def test_the_audit_and_the_search_order_versions_alike(tmp_path, version):
    match = {"vulnerable": True, "criteria": "cpe:2.3:a:openssl:openssl:*:*"}
    nodes = [{"cpeMatch": [match | {"versionEndExcluding": "3.5.1"}]}]
    outcome = judge(tmp_path, {"configurations": [{"nodes": nodes}]}, f"openssl@{version}")
    is_found = Selector.parse("openssl<3.5.1").matches(Purl.parse(f"pkg:conda/openssl@{version}"))
    assert outcome == ("affected" if is_found else "safe")


@pytest.mark.parametrize("bound", ["3.0-3.6", "3.x", "unknown"])
def test_an_analysts_unreadable_bound_is_undecided(tmp_path, bound):
    match = {"vulnerable": True, "criteria": "cpe:2.3:a:openssl:openssl:*:*"}
    nodes = [{"cpeMatch": [match | {"versionStartIncluding": bound, "versionEndIncluding": bound}]}]
    assert judge(tmp_path, {"configurations": [{"nodes": nodes}]}, "openssl@3.5.0") == "undecided"


def test_advisory_from_openssl_without_versions_is_undecided(tmp_path):
    record = {"sourceIdentifier": "openssl-security@openssl.org"}
    assert judge(tmp_path, record, "openssl@3.5.0") == "undecided"
    assert judge(tmp_path, record | {"vulnStatus": "Rejected"}, "openssl@3.5.0") == "not-covered"


@pytest.mark.parametrize("system", ["microsoft:windows", "linux:linux_kernel"])
def test_advisory_for_another_operating_system_is_not_reported(tmp_path, system):
    nodes = [
        {"cpeMatch": [{"vulnerable": True, "criteria": "cpe:2.3:a:haxx:curl:8.0:*"}]},
        {"cpeMatch": [{"vulnerable": False, "criteria": f"cpe:2.3:o:{system}:-:*"}]},
    ]
    outcome = judge(tmp_path, {"configurations": [{"nodes": nodes}]}, "curl@8.0.0")
    assert (outcome == "affected") == system.startswith("linux")


def test_feed_is_read_across_blocks_and_must_be_complete(tmp_path):
    feed = json.loads((REAL / "nvd.json").read_text())
    feed["vulnerabilities"][:0] = [{"cve": {"id": "€" * 1000}}] * 1000
    text = json.dumps(feed, ensure_ascii=False)
    with zipfile.ZipFile(tmp_path / "feed.json.zip", "w") as archive:
        archive.writestr("feed.json", text)
    report = run_audit(tmp_path, "pkg:conda/openssl@3.0.5")
    assert (report.advisories, len(report.vulnerabilities)) == (len(feed["vulnerabilities"]), 1)
    (tmp_path / "cut.json").write_text(text.removesuffix("]}"))
    with pytest.raises(FormatError):
        run_audit(tmp_path, "pkg:conda/openssl@3.0.5")


def test_release_includes_the_libraries_of_the_audit():
    project = tomllib.loads((CHECKOUT / "pyproject.toml").read_text())["project"]
    locked = re.findall(r"(?m)^(\S+)==", (CHECKOUT / "requirements/package.lock").read_text())
    assert {text.partition(">")[0] for text in project["optional-dependencies"]["audit"]} <= {
        *locked
    }


def test_an_advisory_that_names_only_a_distribution_package_is_undecided(tmp_path):
    product = {"vendor": "Red Hat", "product": "RHEL", "packageName": "libxml2"}
    assert (
        judge(tmp_path, {"affected": [{"affectedData": [product]}]}, "libxml2@2.9") == "undecided"
    )


def test_a_package_of_your_own_is_a_gap_but_not_unclear():
    report = run_audit(REAL, "pkg:generic/acme/shop@1", "pkg:npm/ms@1", "pkg:conda/other@1")
    assert (len(report.gaps), report.unchecked) == (3, ["other 1"])


def test_a_report_that_checked_nothing_or_is_undecided_gives_no_all_clear(capsys):
    verdicts = set()
    clean, undecided = "pkg:conda/openssl@99", "pkg:conda/libexpat@2.6.2"
    for purls in ([clean], ["pkg:conda/unknown@1"], [clean, undecided]):
        show_report(run_audit(REAL, *purls), [], as_json=False)
        verdicts.add("".join(capsys.readouterr()).partition(":")[0])
    assert len(verdicts) == 3
