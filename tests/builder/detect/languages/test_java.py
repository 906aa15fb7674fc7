"""Tests for Java-specific warnings during plan generation."""

from __future__ import annotations

import pytest

from tests.support.builder.sample_applications import generate_plan_for

POM = (
    "<artifactId>spring-boot-maven-plugin</artifactId><dependency><artifactId>web</artifactId></"
    "dependency>{}"
)
H2 = "<dependency><groupId>com.h2database</groupId><artifactId>h2</artifactId>{}</dependency>"
RESOURCES = "src/main/resources/application"
PROFILE = (
    "database=postgres\nspring.datasource.url=${POSTGRES_URL:jdbc:postgresql://localhost/shop}\n"
)


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"pom.xml": POM.format(H2.format(""))}, "SPRING_DATASOURCE_URL to the database URL"),
        (
            {"pom.xml": POM.format(H2.format("")), f"{RESOURCES}-postgres.properties": PROFILE},
            "SPRING_PROFILES_ACTIVE to postgres",
        ),
        (
            {
                "build.gradle": (
                    "  implementation 'org.springframework.boot:spring-boot-starter-web'\n"
                    "  runtimeOnly 'com.h2database:h2'\n"
                )
            },
            "SPRING_DATASOURCE_URL to the database URL",
        ),
        (
            {
                "pom.xml": POM.format(H2.format("")),
                f"{RESOURCES}.yml": "spring:\n  datasource:\n    url: jdbc:h2:file:./shop\n",
            },
            "",
        ),
        ({"pom.xml": POM.format(H2.format("<scope>test</scope>"))}, ""),
        ({"pom.xml": POM.format("")}, ""),
    ],
)
def test_in_memory_database_is_reported(files: dict[str, str], expected: str) -> None:
    """Spring Boot uses an in-memory database unless another database is configured.

    `expected` is the end of the warning's text (`what`). It is empty if no warning is due, because
    H2 uses a file, is only a test dependency, or is absent.
    """
    suggestions = [
        finding.what.partition("to use a persistent database, set ")[2]
        for finding in generate_plan_for(files).findings
        if "in-memory" in finding.what
    ]
    assert suggestions == ([expected] if expected else [])
