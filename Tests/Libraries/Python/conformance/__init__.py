"""The worker conformance suite, which `test_worker_conformance.py` runs.

`scenarios` has the table of expected outcomes, and `kinds` the workers that it applies to. A `trial` runs one scenario against one program,
with a task for each of the program's kinds of worker and each delivery mode. Each such task is one cell of the table.
"""
