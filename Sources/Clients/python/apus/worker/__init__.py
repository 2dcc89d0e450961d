"""The two workers: `threaded` runs handlers in threads, `supervisor` in processes that it can kill."""
