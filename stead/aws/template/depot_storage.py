"""Define the depot's S3 bucket for packages and its RDS for PostgreSQL catalog.

The catalog is the database of package metadata. When the stack is deleted, the bucket and a
snapshot of the database remain. The template contains no password. RDS generates one, stores it in
Secrets Manager and rotates it weekly.
"""

from __future__ import annotations

from typing import Any, Final

from stead.aws.template.bucket import build_retained_bucket
from stead.aws.template.elements import IamScope, Parameter, Resource, attribute, ref, resource
from stead.aws.template.iam_roles import build_parameter_scope
from stead.aws.template.network import build_ingress_rule, build_security_group, select_zone
from stead.aws.template.options import Fleet, build_tags

# The availability zone index and the CIDR range of each subnet.
PRIVATE_SUBNETS: Final = {
    "DatabaseSubnetA": (0, "10.64.32.0/24"),
    "DatabaseSubnetB": (1, "10.64.33.0/24"),
}
POSTGRES_VERSION: Final = "17"  # RDS applies minor version upgrades automatically.
POSTGRES_PORT: Final = 5432
DATABASE_GIB: Final = (20, 100)  # The initial and the maximum storage size.
BACKUP_DAYS: Final = 7
SECRET_ATTRIBUTE: Final = "MasterUserSecret.SecretArn"  # noqa: S105  the attribute's name


def build_depot_bucket(fleet: Fleet) -> dict[str, Resource]:
    """Return the package bucket, if the depot uses one.

    endpoints.py defines the VPC endpoint that keeps its traffic within the AWS network.
    """
    return build_retained_bucket(fleet, "DepotBucket", "packages") if fleet.depot_bucket else {}


def build_database(fleet: Fleet) -> dict[str, Resource]:
    """Return the resources of the catalog database.

    Its subnets have no route to the internet, and only the depot can connect to it.
    """
    if not fleet.depot_database:
        return {}
    from_depot = build_ingress_rule(
        POSTGRES_PORT,
        description="catalog",
        SourceSecurityGroupId=attribute("GroupId", "DepotGroup"),
    )
    initial_gib, max_gib = DATABASE_GIB
    properties = {
        "Engine": "postgres",
        "EngineVersion": POSTGRES_VERSION,
        "DBInstanceClass": ref("DatabaseClass"),
        "MultiAZ": ref("DatabaseMultiAZ"),
        "DBName": "stead",
        "MasterUsername": "stead",
        "ManageMasterUserPassword": True,
        "AllocatedStorage": str(initial_gib),
        "MaxAllocatedStorage": max_gib,
        "StorageType": "gp3",
        "StorageEncrypted": True,
        "PubliclyAccessible": False,
        "DBSubnetGroupName": ref("DatabaseSubnets"),
        "VPCSecurityGroups": [attribute("GroupId", "DatabaseGroup")],
        "BackupRetentionPeriod": BACKUP_DAYS,
        "CopyTagsToSnapshot": True,
        "Tags": build_tags(fleet, "catalog"),
    }
    subnets: list[Any] = list(fleet.subnets) or [ref(name) for name in PRIVATE_SUBNETS]
    subnet_group = {
        "DBSubnetGroupDescription": f"catalog of the depot of ring {fleet.ring}",
        "SubnetIds": subnets,
        "Tags": build_tags(fleet, "catalog"),
    }
    return {
        **({} if fleet.vpc else build_database_subnets(fleet)),
        "DatabaseGroup": build_security_group(fleet, "catalog", [from_depot]),
        "DatabaseSubnets": resource("RDS::DBSubnetGroup", subnet_group),
        "Database": resource(
            "RDS::DBInstance", properties, DeletionPolicy="Snapshot", UpdateReplacePolicy="Snapshot"
        ),
    }


def build_database_subnets(fleet: Fleet) -> dict[str, Resource]:
    """Return subnets that use the VPC's main route table, which has only local routes."""
    return {
        name: resource(
            "EC2::Subnet",
            {
                "VpcId": ref("Network"),
                "AvailabilityZone": select_zone(zone_index),
                "CidrBlock": cidr,
                "Tags": build_tags(fleet, name.lower()),
            },
        )
        for name, (zone_index, cidr) in PRIVATE_SUBNETS.items()
    }


def build_database_parameters(fleet: Fleet) -> dict[str, Parameter]:
    if not fleet.depot_database:
        return {}
    return {
        "DatabaseClass": {
            "Type": "String",
            "Default": "db.t4g.micro",
            "Description": "Instance class of the catalog database",
        },
        "DatabaseMultiAZ": {
            "Type": "String",
            "Default": "false",
            "AllowedValues": ["false", "true"],
            "Description": (
                "Run a standby database in another availability zone, which doubles the price"
            ),
        },
    }


RDS_CA_PATH: Final = "/opt/stead/rds.pem"
TLS_PARAMETERS: Final = f"sslmode=verify-full&sslrootcert={RDS_CA_PATH}"
FETCH_CERTIFICATES: Final = f"""\
# those with which RDS signs the certificates of databases: no system has them
case ${{AWS::Partition}} in
  aws-cn) from=rds-truststore.s3.cn-north-1.amazonaws.com.cn ;;
  aws-us-gov) from=truststore.pki.us-gov-west-1.rds.amazonaws.com ;;
  *) from=truststore.pki.rds.amazonaws.com ;;
esac
retry curl --fail --silent --show-error --output {RDS_CA_PATH} "https://$from/global/global-bundle.pem"
"""


def render_serve_options(fleet: Fleet) -> str:
    """Return the options for `stead depot serve`, with CloudFormation placeholders."""
    options = ""
    if fleet.depot_bucket:
        options += (
            " --blobs s3://${DepotBucket}?region=${AWS::Region}&credentials=instance "
            "--direct-downloads"
        )
    if fleet.depot_database:
        secret = f"${{Database.{SECRET_ATTRIBUTE}}}"
        url = "postgresql://stead@${Database.Endpoint.Address}/stead"
        options += f" --catalog {url}?{TLS_PARAMETERS}&secret=aws-sm:{secret}"
    return options


def get_secrets_key_parameter(fleet: Fleet) -> str:
    """Return the name of the SSM parameter that holds the key for the depot's secrets.

    The parameter is outside `/stead/RING`, because every host of the cluster can read that path.
    """
    return f"/stead-depot/{fleet.ring}/secrets-key"


def choose_storage_scope(action: str, fleet: Fleet) -> IamScope:
    """Return the IAM resource and condition for one of the depot's storage actions."""
    if action.startswith("ssm:"):
        return build_parameter_scope(action, get_secrets_key_parameter(fleet))
    if action.startswith("secretsmanager:"):
        return {"Resource": attribute(SECRET_ATTRIBUTE, "Database")}
    if action == "s3:ListBucket":
        return {"Resource": attribute("Arn", "DepotBucket")}
    return {"Resource": {"Fn::Sub": "${DepotBucket.Arn}/*"}}
