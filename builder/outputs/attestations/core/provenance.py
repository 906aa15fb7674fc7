"""Build the provenance of a package as an SLSA version 1 predicate.

The provenance contains only names, digests and versions. It never contains paths on the build host,
environment variables or user names. Its timestamp is that of the release, so the same build
produces the same bytes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct, field

from builder.execution.sandbox.isolation import Isolation
from builder.outputs.attestations.core.sbom import format_timestamp
from hart.ident import Ident
from steadlib.fields import shallow_dict
from steadlib.version import VERSION

# The parameters of this build type are described in docs/reference/attestations.md.
BUILD_TYPE: Final = "urn:stead:build:1"
BUILDER: Final = "urn:stead:builder"


class Resource(Struct, frozen=True, kw_only=True):
    """An input of the build. `digests` maps in-toto algorithm names to hexadecimal digests."""

    name: str
    uri: str = ""
    digests: Mapping[str, str] = field(default_factory=dict)
    annotations: Mapping[str, object] = field(default_factory=dict)

    def to_descriptor(self) -> dict[str, object]:
        """Return the resource as an in-toto ResourceDescriptor, omitting empty fields."""
        fields = {
            "name": self.name,
            "uri": self.uri,
            "digest": dict(self.digests),
            "annotations": dict(self.annotations),
        }
        return {name: value for name, value in fields.items() if value}


class BuildFacts(Struct, frozen=True, kw_only=True):
    """The details of a build that its provenance records.

    `inputs` lists the build's inputs. `tools` maps the names of the host's tools to their versions.
    """

    ident: Ident
    target: str
    plan: str
    parameters: Mapping[str, object]
    inputs: Sequence[Resource]
    isolation: Isolation
    tools: Mapping[str, str]


def build_predicate(facts: BuildFacts) -> dict[str, object]:
    """Build the SLSA provenance predicate for a build."""
    isolation = {
        name: value for name, value in shallow_dict(facts.isolation).items() if value != ""
    }
    isolation.setdefault("sandbox", "none")
    started_on = format_timestamp(str(facts.ident.release))
    builder_kind = "sandbox" if facts.isolation.sandbox else "host"
    return {
        "buildDefinition": {
            "buildType": BUILD_TYPE,
            "externalParameters": {
                "plan": facts.plan,
                "package": str(facts.ident),
                "target": facts.target,
            },
            "internalParameters": {
                **facts.parameters,
                "isolation": isolation,
                "hostTools": dict(sorted(facts.tools.items())),
            },
            "resolvedDependencies": [resource.to_descriptor() for resource in facts.inputs],
        },
        "runDetails": {
            "builder": {
                "id": f"{BUILDER}:{builder_kind}",
                "version": {"stead": VERSION},
            },
            "metadata": {"startedOn": started_on},
        },
    }


def build_test_result(
    passed: Sequence[str], failed: Sequence[str], configuration: Sequence[Resource]
) -> dict[str, object]:
    """Build an in-toto test result predicate."""
    return {
        "result": "FAILED" if failed else "PASSED",
        "configuration": [resource.to_descriptor() for resource in configuration],
        "passedTests": [*passed],
        "failedTests": [*failed],
    }
