"""The path by which the user data of EC2 stacks runs features/clouds/aws/depot_instance.py."""
