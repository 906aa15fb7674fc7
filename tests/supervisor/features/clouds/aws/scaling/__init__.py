"""Tests for the supervisor's integration with EC2 Auto Scaling."""
