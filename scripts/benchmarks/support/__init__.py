"""The cluster, clients and measurements that several benchmarks use."""
