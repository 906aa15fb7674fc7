"""Benchmarks of rollout restore, on simulated and on real hosts."""
