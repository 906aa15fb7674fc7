"""Tests for discovering ring members on EC2."""
