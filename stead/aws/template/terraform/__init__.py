"""Convert the CloudFormation template to a Terraform module.

module.py assembles the result.
"""
