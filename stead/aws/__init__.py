"""The CloudFormation and Terraform templates of AWS stacks, and the diagnostics of an instance."""
