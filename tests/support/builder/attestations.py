"""The documents of a build's evidence, opened and checked by the libraries that define their
formats.
"""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import Any


def payloads(file: Path) -> dict[str, Any]:
    """The statements of a file by predicate type, without checking their signatures."""
    lines = [json.loads(line) for line in file.read_bytes().splitlines()]
    statements = [json.loads(base64.b64decode(line["payload"])) for line in lines]
    return {each["predicateType"]: each for each in statements}


def demand_valid(statements: dict[str, Any]) -> None:
    """Every document follows the schema of its format."""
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
