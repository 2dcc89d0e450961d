"""Measures the whole life of a job, from a client library to a worker process, in Apus and in other queues."""
