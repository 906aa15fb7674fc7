"""`make benchmarks`: runs the benchmarks, compares their figures with the committed ones, and writes docs/performance.md."""
