"""The actions with which CloudFormation manages each type of resource, as the caller.

They are those of the types' published schemas that the properties of Stead's templates need.
"""

from typing import Final

# CloudFormation reads every attribute of a resource, whether or not the template sets it.
READ_ACTIONS: Final = (
    "acm:DescribeCertificate acm:ListTagsForCertificate autoscaling:Describe* ec2:Describe* "
    "ec2:GetSecurityGroupsForVpc elasticloadbalancing:Describe* route53:Get* route53:List* "
    "ssm:ListAssociations"
)
ACTIONS_BY_TYPE: Final = {
    "AutoScaling::AutoScalingGroup": (
        "autoscaling:CreateAutoScalingGroup autoscaling:UpdateAutoScalingGroup "
        "autoscaling:DeleteAutoScalingGroup autoscaling:PutLifecycleHook "
        "autoscaling:DeleteLifecycleHook autoscaling:CreateOrUpdateTags autoscaling:DeleteTags "
        "ec2:RunInstances iam:PassRole iam:CreateServiceLinkedRole ssm:GetParameters"
    ),
    "AutoScaling::ScalingPolicy": "autoscaling:PutScalingPolicy autoscaling:DeletePolicy",
    "AutoScaling::WarmPool": "autoscaling:PutWarmPool autoscaling:DeleteWarmPool",
    "CertificateManager::Certificate": (
        "acm:RequestCertificate acm:DeleteCertificate acm:AddTagsToCertificate "
        "route53:ChangeResourceRecordSets"
    ),
    "EC2::EIP": "ec2:AllocateAddress ec2:DisassociateAddress ec2:ReleaseAddress",
    "EC2::Instance": "ec2:RunInstances ec2:TerminateInstances iam:PassRole",
    "EC2::InternetGateway": "ec2:CreateInternetGateway ec2:DeleteInternetGateway",
    "EC2::LaunchTemplate": (
        "ec2:CreateLaunchTemplate ec2:CreateLaunchTemplateVersion ec2:DeleteLaunchTemplate"
    ),
    "EC2::NatGateway": "ec2:CreateNatGateway ec2:DeleteNatGateway",
    "EC2::Route": "ec2:CreateRoute ec2:DeleteRoute",
    "EC2::RouteTable": "ec2:CreateRouteTable ec2:DeleteRouteTable",
    "EC2::SecurityGroup": (
        "ec2:CreateSecurityGroup ec2:DeleteSecurityGroup ec2:AuthorizeSecurityGroupIngress "
        "ec2:RevokeSecurityGroupIngress"
    ),
    "EC2::SecurityGroupIngress": "ec2:AuthorizeSecurityGroupIngress ec2:RevokeSecurityGroupIngress",
    "EC2::Subnet": "ec2:CreateSubnet ec2:ModifySubnetAttribute ec2:DeleteSubnet",
    "EC2::SubnetRouteTableAssociation": "ec2:AssociateRouteTable ec2:DisassociateRouteTable",
    "EC2::VPC": "ec2:CreateVpc ec2:ModifyVpcAttribute ec2:DeleteVpc ec2:CreateTags ec2:DeleteTags",
    "EC2::VPCEndpoint": "ec2:CreateVpcEndpoint ec2:DeleteVpcEndpoints",
    "EC2::VPCGatewayAttachment": "ec2:AttachInternetGateway ec2:DetachInternetGateway",
    "EC2::Volume": "ec2:CreateVolume ec2:ModifyVolume ec2:ModifyVolumeAttribute ec2:DeleteVolume",
    "ElasticLoadBalancingV2::Listener": (
        "elasticloadbalancing:CreateListener elasticloadbalancing:ModifyListener "
        "elasticloadbalancing:DeleteListener"
    ),
    "ElasticLoadBalancingV2::LoadBalancer": (
        "elasticloadbalancing:CreateLoadBalancer elasticloadbalancing:DeleteLoadBalancer "
        "elasticloadbalancing:ModifyLoadBalancerAttributes elasticloadbalancing:AddTags "
        "iam:CreateServiceLinkedRole ec2:ValidateSecurityGroupQuotasForInterface"
    ),
    "ElasticLoadBalancingV2::TargetGroup": (
        "elasticloadbalancing:CreateTargetGroup elasticloadbalancing:ModifyTargetGroup "
        "elasticloadbalancing:ModifyTargetGroupAttributes elasticloadbalancing:DeleteTargetGroup"
    ),
    "IAM::InstanceProfile": (
        "iam:CreateInstanceProfile iam:GetInstanceProfile iam:DeleteInstanceProfile "
        "iam:AddRoleToInstanceProfile iam:RemoveRoleFromInstanceProfile iam:PassRole"
    ),
    "IAM::Policy": "iam:PutRolePolicy iam:GetRolePolicy iam:DeleteRolePolicy",
    "IAM::Role": (
        "iam:CreateRole iam:GetRole iam:DeleteRole iam:TagRole iam:ListRolePolicies "
        "iam:ListAttachedRolePolicies"
    ),
    "Route53::HostedZone": (
        "route53:CreateHostedZone route53:DeleteHostedZone route53:AssociateVPCWithHostedZone "
        "route53:ChangeTagsForResource"
    ),
    "Route53::RecordSet": "route53:ChangeResourceRecordSets",
    "S3::Bucket": (
        "s3:CreateBucket s3:DeleteBucket s3:GetBucket* s3:Get*Configuration s3:ListBucket "
        "s3:PutBucketOwnershipControls s3:PutBucketPublicAccessBlock s3:PutBucketTagging "
        "s3:PutBucketVersioning s3:PutEncryptionConfiguration s3:PutLifecycleConfiguration "
        "s3:TagResource s3:ListTagsForResource"
    ),
    "S3::BucketPolicy": "s3:PutBucketPolicy s3:DeleteBucketPolicy",
    "SSM::Document": (
        "ssm:CreateDocument ssm:GetDocument ssm:DescribeDocument ssm:UpdateDocument "
        "ssm:UpdateDocumentDefaultVersion ssm:DeleteDocument ssm:AddTagsToResource "
        "ssm:ListTagsForResource"
    ),
}
