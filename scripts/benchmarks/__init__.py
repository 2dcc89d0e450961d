"""Workloads and load generators for `scripts/bench`."""
