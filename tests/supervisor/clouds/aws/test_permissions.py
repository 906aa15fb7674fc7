"""permissions.toml has exactly the permissions of the calls in the source."""

import ast
import re
from collections.abc import Iterator

from stead.aws.template import launch_report
from steadlib.clouds.aws.errors import get_iam_action
from supervisor.clouds.aws.permissions import load_permissions
from tests.support.paths import PROJECT

INDIRECT = {"dns-namespace"}  # features whose calls AWS makes in the host's name
FREE = {"GetCallerIdentity"}  # AWS answers it without a permission


def calls(source: str) -> Iterator[str]:
    """The operation of each `….call("ec2", "DescribeInstances", …)` and `self._call("GetService",
    …)`.
    """
    if not re.search(r'"[A-Z][a-z]+[A-Z]\w+"', source):
        return  # parsing all files takes long
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            named = [
                each.value
                for each in node.args[:2]
                if isinstance(each, ast.Constant) and isinstance(each.value, str)
            ]
            if (len(named) == 2 and named[0].islower()) or node.func.attr.endswith(
                ("call", "pages", "_call_hook_operation")
            ):
                yield from (each for each in named if re.fullmatch(r"[A-Z][a-z]+[A-Z]\w+", each))


OBJECT_STORE = {  # what the depot's object store calls: its functions, and the operations of S3
    "get": {"GetObject"},
    "get_async": {"GetObject"},
    "head": {"GetObject"},
    "sign_async": {"GetObject"},
    "put": {"PutObject", "AbortMultipartUpload"},
    "list": {"ListBucket"},
    "delete": {"DeleteObject"},
}


def test_the_depot_has_the_permissions_of_its_calls_alone() -> None:
    storage = PROJECT / "depot" / "server" / "storage"
    used = set(re.findall(r"obstore\.(\w+)\(", (storage / "objects.py").read_text()))
    made = {f"s3:{operation}" for function in used for operation in OBJECT_STORE[function]}
    assert "AWS_SECRET" in (storage / "database_password.py").read_text()
    source = (PROJECT / "steadlib" / "clouds" / "aws" / "secrets.py").read_text()
    made |= {
        f"secretsmanager:{call}"
        for call in re.findall(r'call\(\s*"secretsmanager",\s+"(\w+)"', source)
    }
    made |= {
        f"ssm:{call}"
        for call in calls((PROJECT / "supervisor" / "clouds" / "aws" / "ring_key.py").read_text())
    }  # depot_key.py uses it
    source = (PROJECT / "supervisor" / "clouds" / "aws" / "depot_instance.py").read_text()
    made |= {
        f"{service}:{call}"
        for service, call in re.findall(r'"(ec2|cloudformation)",\s+"(\w+)"', source)
    }
    assert "aws.list_instances(" in source
    assert load_permissions()["depot"].keys() == made | {"ec2:DescribeInstances"}


def test_no_permission_is_missing_and_none_is_needless() -> None:
    made = {
        call
        for part in ("hart", "depot", "supervisor", "stead", "steadlib")
        for file in (PROJECT / part).rglob("*.py")
        for call in calls(file.read_text())
    }
    made |= set(re.findall(r"\bAction=(\w+)", launch_report.SCRIPT_BODY))
    named = {
        action.partition(":")[2]
        for feature, actions in load_permissions().items()
        if feature not in INDIRECT
        for action in actions
    }
    named -= set().union(*OBJECT_STORE.values()) - made
    assert sorted(named) == sorted(
        {get_iam_action("s3", call).partition(":")[2] for call in made - FREE}
    )


def test_every_permission_says_what_for() -> None:
    assert all(reason for actions in load_permissions().values() for reason in actions.values())


def test_the_documentation_has_the_table() -> None:
    rows = [
        f"| {feature} | `{action}` | {reason} |"
        for feature, actions in load_permissions().items()
        for action, reason in actions.items()
    ]
    page = (PROJECT / "docs/reference/aws-integration.md").read_text()
    assert "\n".join(rows) in page, (
        "docs/reference/aws-integration.md needs these rows:\n" + "\n".join(rows)
    )
