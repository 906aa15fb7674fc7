"""Discovery of ring members on EC2, for `--join ec2:tag:KEY=VALUE` and `--join ec2:asg`."""
