"""The benchmarks of `scripts/bench`. Each is a module with a function `run`."""
