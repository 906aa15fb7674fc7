"""Receive every API call: log it, apply faults and IAM policies, and pass it to its service."""

from __future__ import annotations

import json
import re
from collections import Counter
from dataclasses import dataclass, replace
from urllib.parse import quote
from xml.sax.saxutils import escape

from tests.support.aws.account.cloud import Cloud, Principal
from tests.support.aws.account.ec2 import IMAGE
from tests.support.aws.account.permissions import (
    Permissions,
    identify_route53_call,
    identify_s3_call,
)
from tests.support.aws.account.policy import Permission, is_allowed, matches_action
from tests.support.aws.account.protocol import (
    XML,
    AwsError,
    build_common_error,
    list_tags,
    parse_request,
    render_error,
    render_response,
)
from tests.support.aws.fake_aws import ACCOUNT, Call, HttpResponse, forward

CALLER = Principal("deployer", "ann")
UNCHECKED_SERVICES = {"", "logs", "events", "monitoring"}  # Presigned URLs have no service.
GLOBAL_SERVICES = {"iam", "route53", "sts", "s3"}
MOTO_SERVICES = {"s3", "route53", "ssm", "secretsmanager"}
IMAGE_PARAMETERS = ("/aws/service/ami-amazon-linux-latest/", "/aws/service/canonical/ubuntu/")
DELETED_KEYS_MAX = 1000


@dataclass
class LoggedCall:
    """A request. `name` is like `s3:HeadObject`, and `error` is the emulator's error code."""

    name: str
    principal: Principal
    permissions: list[Permission]
    request: dict
    path: str
    body: bytes
    error: str = ""

    @property
    def actions(self) -> list[str]:
        return list(dict.fromkeys(row.action for row in self.permissions))

    def matches(self, pattern: str) -> bool:
        """Return whether the operation or an IAM action matches. The service is optional."""
        pattern = pattern if ":" in pattern else f"*:{pattern}"
        return any(matches_action(pattern, name) for name in [self.name, *self.actions[:1]])


def describe_denial(principal: Principal, action: str, resource: str) -> str:
    return (
        f"User: {principal.arn} is not authorized to perform: {action} on resource: {resource} "
        f"because no identity-based policy allows the {action} action"
    )


class Identity:
    """The parts of STS, IAM and Parameter Store that moto cannot answer for this account."""

    def __init__(self, cloud: Cloud) -> None:
        self.cloud = cloud

    def GetRole(self, request: dict) -> dict:
        if not (role := self.cloud.find("IAM::Role", request["RoleName"])):
            message = f"The role with name {request['RoleName']} cannot be found."
            raise AwsError("NoSuchEntity", message, 404)
        trust_policy = json.dumps(role.properties["AssumeRolePolicyDocument"])
        tags = {key: value for key, value in role.tags.items() if not key.startswith("aws:")}
        row = {
            "Path": "/",
            "RoleName": role.id,
            "RoleId": "AROAEMULATEDROLE00000",
            "Arn": role.attributes["Arn"],
            "CreateDate": self.cloud.now(),
            "AssumeRolePolicyDocument": quote(trust_policy),
            "Tags": list_tags(tags) or None,
        }
        return {"Role": row}

    def GetRolePolicy(self, request: dict) -> dict:
        for policy in (row.properties for row in self.cloud.list_resources("IAM::Policy")):
            has_name = policy["PolicyName"] == request["PolicyName"]
            if has_name and request["RoleName"] in policy["Roles"]:
                return request | {"PolicyDocument": quote(json.dumps(policy["PolicyDocument"]))}
        message = f"The role policy with name {request['PolicyName']} cannot be found."
        raise AwsError("NoSuchEntity", message, 404)

    def AssumeRole(self, request: dict) -> dict:
        role = request["RoleArn"].rpartition("/")[2]
        principal = Principal(role, request["RoleSessionName"])
        expiry = {"Expiration": self.cloud.now() + request.get("DurationSeconds", 3600)}
        return {
            "Credentials": self.cloud.issue_credentials(principal) | expiry,
            "AssumedRoleUser": {"Arn": principal.arn, "AssumedRoleId": principal.user_id},
        }


class Gateway:
    """The rule of AwsProxy. `services` has the object that handles each service's actions."""

    def __init__(self, cloud: Cloud, permissions: Permissions, services: dict) -> None:
        self.cloud, self.permissions, self.services = cloud, permissions, services
        self.log: list[LoggedCall] = []
        self.defects: list[Exception] = []  # Mostly uses of something that is not emulated.
        self.statements: list[dict] | None = None  # The caller's policy, if one is enforced.
        self.denied: set[str] = set()
        self.throttled: Counter[str] = Counter()
        self.has_expired = False

    def respond(self, call: Call) -> HttpResponse | None:
        if call.service in UNCHECKED_SERVICES:
            return None
        key = re.search(r"Credential=([^/]+)/", call.headers["authorization"])[1]
        principal = self.cloud.principals.get(key, CALLER)
        entry = LoggedCall(f"{call.service}:{call.action}", principal, [], {}, call.path, call.body)
        try:
            with self.cloud.lock:
                self.log.append(entry)
                self._identify(call, entry)
                response = self._admit(call, entry) or self._dispatch(call, entry)
            if not response and entry.name in ("s3:GetObject", "s3:HeadObject"):
                response = self._read_object(call, entry)
        except AwsError as error:
            entry.error = error.code
            return render_error(call.service, error)
        except Exception as error:  # noqa: BLE001  The account raises it again when it is closed.
            self.defects.append(error)
            return render_error(call.service, AwsError("NotEmulated", f"{entry.name}: {error!r}"))
        return response

    def _identify(self, call: Call, entry: LoggedCall) -> None:
        if call.service not in GLOBAL_SERVICES and call.region != self.cloud.region:
            raise NotImplementedError(f"the region {call.region}")
        if call.service in ("s3", "route53"):
            identify = identify_s3_call if call.service == "s3" else identify_route53_call
            operation, permissions = identify(call)
            entry.name = f"{call.service}:{operation}"
        else:
            entry.request = parse_request(call)
            permissions = self.permissions.list_required(call, entry.request, entry.principal)
        context = {
            "aws:RequestedRegion": call.region,
            "aws:userid": entry.principal.user_id,
            "aws:PrincipalAccount": ACCOUNT,
            "aws:ResourceAccount": ACCOUNT,
            "aws:SecureTransport": "true",
            "aws:ViaAWSService": "false",
        }
        entry.permissions = [replace(row, context=context | row.context) for row in permissions]

    def _is_allowed(self, principal: Principal, permission: Permission) -> bool:
        if principal != CALLER:
            return is_allowed(self.cloud.list_role_statements(principal.role), permission)
        if any(matches_action(pattern, permission.action) for pattern in self.denied):
            return False
        return self.statements is None or is_allowed(self.statements, permission)

    def _admit(self, call: Call, entry: LoggedCall) -> HttpResponse | None:
        """Raise the error that rejects a call, or return the response that does."""
        if entry.principal == CALLER:
            if self.has_expired:
                message = "The security token included in the request is expired"
                raise build_common_error("expired", call.service, message)
            for pattern, count in self.throttled.items():
                if count and entry.matches(pattern):
                    self.throttled[pattern] -= 1
                    raise build_common_error("throttled", call.service, "Rate exceeded")
        denied = [row for row in entry.permissions if not self._is_allowed(entry.principal, row)]
        if entry.name == "s3:DeleteObjects":
            if not 0 < len(entry.permissions) <= DELETED_KEYS_MAX:
                raise AwsError("MalformedXML", "The XML you provided was not well-formed")
            if denied:
                entry.error = "AccessDenied"
                return render_denied_keys(denied)
        if denied:
            message = describe_denial(entry.principal, denied[0].action, denied[0].resource)
            raise build_common_error("denied", call.service, message)
        return None

    def _dispatch(self, call: Call, entry: LoggedCall) -> HttpResponse | None:
        if entry.name == "sts:GetCallerIdentity":
            principal = entry.principal
            identity = {"Account": ACCOUNT, "Arn": principal.arn, "UserId": principal.user_id}
            return render_response(call, identity)
        if entry.name == "ssm:GetParameter" and entry.request["Name"].startswith(IMAGE_PARAMETERS):
            row = {"Name": entry.request["Name"], "Type": "String", "Value": IMAGE, "Version": 1}
            return render_response(call, {"Parameter": row})
        if handler := getattr(self.services.get(call.service), call.action, None):
            return render_response(call, handler(entry.request))
        if call.service not in MOTO_SERVICES:
            raise NotImplementedError(entry.name)
        return None

    def _read_object(self, call: Call, entry: LoggedCall) -> HttpResponse:
        """Read an object. S3 reveals a missing key only to those who may list the bucket."""
        method = call.action.split()[0]
        response = forward(self.cloud.moto_port, method, call.path, call.headers, call.body)
        if response[0] == 404:
            reading = entry.permissions[0]
            bucket, _, key = reading.resource.partition("/")
            listing = Permission("s3:ListBucket", bucket, reading.context | {"s3:prefix": key})
            entry.permissions.append(listing)
            with self.cloud.lock:
                if not self._is_allowed(entry.principal, listing):
                    message = describe_denial(entry.principal, listing.action, bucket)
                    raise build_common_error("denied", "s3", message)
        return response


def render_denied_keys(permissions: list[Permission]) -> HttpResponse:
    """Build the response of DeleteObjects, which has the status 200 even if it deletes nothing."""
    errors = "".join(
        f"<Error><Key>{escape(row.resource.partition('/')[2])}</Key><Code>AccessDenied</Code>"
        "<Message>Access Denied</Message></Error>"
        for row in permissions
    )
    return 200, XML, f"<DeleteResult>{errors}</DeleteResult>".encode()
