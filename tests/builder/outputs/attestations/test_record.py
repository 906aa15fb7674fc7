"""What a build writes about itself."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from hart.evidence.bundle import beside, digests_of, read_file, verify
from hart.evidence.envelope import Kind
from tests.support.builder.attestations import demand_valid, payloads
from tests.support.builder.workshop import Workshop

PLAN = """
    [package]
    name = "web"
    version = "1.2"
    license = ["MIT", "Our own"]
    upstream_url = "https://example.org/web"
    deps = ["acme/lib"]
    [[source]]
    file = "helper-2.1.tar"
    sha256 = "{sha256}"
    unpack = false
    [steps]
    check = "true"
    install = '''
    mkdir -p $out/site/six-1.17.0.dist-info
    printf 'Name: six\\nVersion: 1.17.0\\nLicense: MIT\\n\\ntext' > $out/site/six-1.17.0.dist-info/METADATA
    '''
"""  # noqa: E501
LIB = """
    [package]
    name = "lib"
    version = "3"
    license = ["Zlib"]
    [steps]
    install = "mkdir -p $out/lib; echo 1 > $out/lib/lib.so"
"""


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    return Workshop(tmp_path)


def plan(workshop: Workshop) -> Path:
    import hashlib

    workshop.install(workshop.build(workshop.plan(LIB, name="lib")))
    text = PLAN.replace("{sha256}", hashlib.sha256(b"helper").hexdigest())
    folder = workshop.plan(text)
    (folder / "helper-2.1.tar").write_bytes(b"helper")
    return folder


@pytest.mark.slow
def test_the_documents_of_a_build_follow_the_schemas_of_their_formats(workshop: Workshop) -> None:
    built = workshop.build(plan(workshop))
    statements = payloads(beside(built.path))
    demand_valid(statements)
    assert len(statements) == 3
    assert beside(built.result).read_bytes() == beside(built.path).read_bytes()
    bill = statements["https://cyclonedx.org/bom"]["predicate"]
    assert {each["name"]: each.get("version") for each in bill["components"]} == {
        "lib": "3",
        "helper-2.1.tar": None,
        "six": "1.17.0",
    }
    assert bill["components"][0]["licenses"] == [{"license": {"id": "Zlib"}}]


def test_the_documents_belong_to_the_package_in_all_its_formats_and_when_it_is_installed(
    workshop: Workshop,
) -> None:
    built = workshop.build(plan(workshop))
    installed = workshop.install(built)
    data = read_file(beside(built.path))
    assert data is not None
    for file in (built.path, built.artifact.extra_artifacts[0].result, installed.path / "FILES"):
        found = verify(data, built.ident, digests_of(file), workshop.keys.public, thing="evidence")
        assert {each.kind for each in found.statements} == set(Kind)


@pytest.mark.slow
def test_the_same_build_gives_the_same_evidence(tmp_path: Path) -> None:
    texts = []
    for name in ("one", "two"):
        workshop = Workshop(tmp_path / name)
        built = workshop.build(plan(workshop))
        texts.append(json.dumps(payloads(beside(built.path))))
    assert texts[0] == texts[1]


def test_provenance_names_no_path_and_no_variable_of_the_host(workshop: Workshop) -> None:
    built = workshop.build(plan(workshop), environ=workshop.options.environ | {"SECRET": "hunter2"})
    text = json.dumps(payloads(beside(built.path)))
    assert str(workshop.base) not in text
    assert "hunter2" not in text


def test_provenance_has_the_commit_and_the_content_of_the_application(workshop: Workshop) -> None:
    """The commit alone would be wrong after an edit."""
    text = (
        '[package]\nname = "app"\nversion = "1"\n[[source]]\nfolder = "."\n[steps]\n'
        'install = "mkdir -p $out; cp main.py $out"\n'
    )
    top = workshop.plan(text, name="app/habitat").parent
    (top / "main.py").write_text("print(1)\n")
    for words in (
        "init -q",
        "remote add origin https://user:secret@example.org/a/app.git",
        "add main.py",
        "commit -qm first",
    ):
        subprocess.run(
            ["git", "-c", "user.name=a", "-c", "user.email=a@b", "-C", str(top), *words.split()],
            check=True,
        )
    found = []
    for release in ("20260102030405", "20260102030406"):
        statement = payloads(beside(workshop.build(top, release=release).path))[
            "https://slsa.dev/provenance/v1"
        ]
        used = statement["predicate"]["buildDefinition"]["resolvedDependencies"]
        found.append(next(each for each in used if each["name"] == "application"))
        (top / "main.py").write_text("print(2)\n")
    assert found[0]["annotations"] == found[1]["annotations"]
    assert found[0]["annotations"]["repository"] == "https://example.org/a/app.git"
    assert found[0]["digest"] != found[1]["digest"]
