"""Tests for detecting the libraries in JAR files for the software bill of materials (SBOM)."""

from __future__ import annotations

import io
import json
import zipfile
from pathlib import Path

from builder.outputs.attestations.core.component import merge_components
from builder.outputs.attestations.core.contents import detect_components
from builder.outputs.attestations.core.lock_files import parse_lock_file

EMBEDDED_SBOM = {
    "components": [
        {"purl": "pkg:maven/org.hibernate.orm/hibernate-core@6.6.1.Final?type=jar"},
        {"name": "no package"},
    ]
}


def make_jar(**files: bytes) -> bytes:
    """Return a JAR archive that contains the given files."""
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        for name, data in files.items():
            archive.writestr(name, data)
    return out.getvalue()


def test_libraries_without_pom_properties_are_detected(tmp_path: Path) -> None:
    """Spring, Tomcat and Hibernate are built by Gradle and Ant, so they lack that file.

    Spring is identified from Maven's cache, Tomcat from Gradle's cache, and Hibernate from the
    embedded SBOM. The damaged JAR is skipped.
    """
    spring, tomcat = make_jar(a=b"spring"), make_jar(a=b"tomcat")
    repositories = tmp_path / "maven", tmp_path / "gradle"
    for repository, jar_path, data in (
        (repositories[0], "org/springframework/spring-core/6.2.1/spring-core-6.2.1.jar", spring),
        # This decoy has the same file name but different content.
        (repositories[0], "org/other/spring-core/6.2.1/spring-core-6.2.1.jar", spring + b"other"),
        (
            repositories[1],
            "caches/modules-2/files-2.1/org.apache.tomcat.embed/tomcat-embed-core/10.1/0a1b/tomcat-embed-core-10.1.jar",
            tomcat,
        ),
    ):
        (repository / jar_path).parent.mkdir(parents=True)
        (repository / jar_path).write_bytes(data)
    jar_with_pom = make_jar(
        **{
            "META-INF/maven/com.h2database/h2/pom.properties": (
                b"groupId=com.h2database\nartifactId=h2\nversion=2.3\n"
            )
        }
    )
    libraries = {
        "spring-core-6.2.1.jar": spring,
        "tomcat-embed-core-10.1.jar": tomcat,
        "hibernate-core-6.6.1.Final.jar": make_jar(a=b"hibernate"),
        "h2-2.3.jar": jar_with_pom,
        "unknown-1.0.jar": make_jar(a=b"unknown"),
        "damaged-1.0.jar": spring[:-30],
    }
    files = {f"BOOT-INF/lib/{name}": data for name, data in libraries.items()}
    (tmp_path / "web.jar").write_bytes(
        make_jar(
            **{"META-INF/sbom/application.cdx.json": json.dumps(EMBEDDED_SBOM).encode()}, **files
        )
    )
    assert sorted(
        component.purl for component in detect_components(tmp_path, ["web.jar"], repositories)
    ) == [
        "pkg:generic/unknown@1.0",
        "pkg:maven/com.h2database/h2@2.3",
        "pkg:maven/org.apache.tomcat.embed/tomcat-embed-core@10.1",
        "pkg:maven/org.hibernate.orm/hibernate-core@6.6.1.Final",
        "pkg:maven/org.springframework/spring-core@6.2.1",
    ]


def test_shaded_jar_is_listed_along_with_its_bundled_libraries(tmp_path: Path) -> None:
    """The pom.properties file in the JAR describes a bundled library, not the JAR itself."""
    guava_pom = b"groupId=com.google.guava\nartifactId=guava\nversion=33\n"
    (tmp_path / "repository/org/x/all/1.0").mkdir(parents=True)
    (tmp_path / "repository/org/x/all/1.0/all-1.0.jar").write_bytes(b"")
    (tmp_path / "all-1.0.jar").write_bytes(
        make_jar(**{"META-INF/maven/com.google.guava/guava/pom.properties": guava_pom})
    )
    components = detect_components(tmp_path, ["all-1.0.jar"], [tmp_path / "repository"])
    assert [component.purl for component in components] == [
        "pkg:maven/com.google.guava/guava@33",
        "pkg:maven/org.x/all@1.0",
    ]


def test_only_packaged_libraries_from_the_lock_file_are_runtime_components(
    tmp_path: Path,
) -> None:
    """The lock file also lists build and test dependencies."""
    jar_path, spring = (
        "org/springframework/spring-core/6.2.1/spring-core-6.2.1.jar",
        make_jar(a=b"spring"),
    )
    (tmp_path / "maven" / jar_path).parent.mkdir(parents=True)
    (tmp_path / "maven" / jar_path).write_bytes(spring)
    (tmp_path / "web.jar").write_bytes(make_jar(**{"BOOT-INF/lib/spring-core-6.2.1.jar": spring}))
    locked = parse_lock_file(
        "maven.lock", f"{'a' * 64}  {jar_path}\n{'b' * 64}  org/junit/junit/5/junit-5.jar\n"
    )
    components = merge_components(
        [*locked, *detect_components(tmp_path, ["web.jar"], [tmp_path / "maven"])]
    )
    assert {component.name: component.development for component in components} == {
        "org.springframework/spring-core": False,
        "org.junit/junit": True,
    }
