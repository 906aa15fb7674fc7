"""Forward logs to the systemd journal and to CloudWatch."""
