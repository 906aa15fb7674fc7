"""Tests that run production code in virtual time, on the simulators in tests/support/sim."""
