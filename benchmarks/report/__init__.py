"""The implementation of `make benchmarks`.

It runs the benchmarks, compares the results with the committed ones, and writes
benchmarks/results.md and docs/internals/benchmarks.md.
"""
