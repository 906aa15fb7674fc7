"""Read a build's attestations (SBOM, provenance and test results) and validate their schemas."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any


def read_statements(file: Path) -> dict[str, Any]:
    """Return a file's in-toto statements by predicate type, without verifying signatures."""
    lines = [json.loads(line) for line in file.read_bytes().splitlines()]
    statements = [json.loads(base64.b64decode(line["payload"])) for line in lines]
    return {statement["predicateType"]: statement for statement in statements}


def assert_valid_statements(statements: dict[str, Any]) -> None:
    """Assert that the reference library of each format accepts the statements."""
    from cyclonedx.schema import SchemaVersion
    from cyclonedx.validation.json import JsonStrictValidator
    from google.protobuf.json_format import ParseDict
    from in_toto_attestation.predicates.provenance.v1 import provenance_pb2
    from in_toto_attestation.predicates.test_result.v0 import test_result_pb2
    from in_toto_attestation.v1 import statement_pb2
    from in_toto_attestation.v1.statement import Statement

    for kind, statement in statements.items():
        Statement.copy_from_pb(ParseDict(statement, statement_pb2.Statement())).validate()
        predicate = statement["predicate"]
        if "cyclonedx" in kind:
            assert (
                JsonStrictValidator(SchemaVersion.V1_6).validate_str(json.dumps(predicate)) is None
            )
        else:
            ParseDict(
                predicate,
                (provenance_pb2.Provenance if "slsa" in kind else test_result_pb2.TestResult)(),
            )
