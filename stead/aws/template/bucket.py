"""Define a private, encrypted and versioned S3 bucket that outlives its stack."""

from __future__ import annotations

from typing import Final

from stead.aws.template.elements import Resource, attribute, ref, resource
from stead.aws.template.options import Fleet, build_tags

OLD_VERSION_DAYS: Final = 30  # A deleted or replaced object can be restored for this long.
UPLOAD_DAYS: Final = 1  # After this time, the parts of an interrupted upload are deleted.


def build_retained_bucket(fleet: Fleet, name: str, purpose: str) -> dict[str, Resource]:
    """Return the bucket with the logical ID `name`, and a policy that requires TLS."""
    rules = [
        {
            "Id": "old-versions",
            "Status": "Enabled",
            "NoncurrentVersionExpiration": {"NoncurrentDays": OLD_VERSION_DAYS},
            "ExpiredObjectDeleteMarker": True,
        },
        {
            "Id": "interrupted-uploads",
            "Status": "Enabled",
            "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": UPLOAD_DAYS},
        },
    ]
    properties = {
        "BucketEncryption": {
            "ServerSideEncryptionConfiguration": [
                {"ServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
            ]
        },
        "PublicAccessBlockConfiguration": dict.fromkeys(
            ("BlockPublicAcls", "BlockPublicPolicy", "IgnorePublicAcls", "RestrictPublicBuckets"),
            True,
        ),
        "OwnershipControls": {"Rules": [{"ObjectOwnership": "BucketOwnerEnforced"}]},
        "VersioningConfiguration": {"Status": "Enabled"},
        "LifecycleConfiguration": {"Rules": rules},
        "Tags": build_tags(fleet, purpose),
    }
    require_tls = {
        "Sid": "OnlyTls",
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": [attribute("Arn", name), {"Fn::Sub": f"${{{name}.Arn}}/*"}],
        "Condition": {"Bool": {"aws:SecureTransport": "false"}},
    }
    policy = {
        "Bucket": ref(name),
        "PolicyDocument": {"Version": "2012-10-17", "Statement": [require_tls]},
    }
    return {
        name: resource(
            "S3::Bucket", properties, DeletionPolicy="Retain", UpdateReplacePolicy="Retain"
        ),
        f"{name}Policy": resource("S3::BucketPolicy", policy),
    }
