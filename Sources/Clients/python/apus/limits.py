"""Limits that nodes enforce, and names that are part of the protocol."""

from __future__ import annotations

#: A request has room for so much, and for what stands around it.
MAX_RESULT_BYTES = (16 << 20) - 1024
MAX_CHECKPOINT_BYTES = 4 << 10
MAX_SIGNAL_NAME_BYTES = 200
MAX_AWAITED = 100
MAX_WAIT_SECONDS = 31_536_000
MAX_FILE_BYTES = 12_000_000
#: For how long a file may be on its way, beyond the time of any request.
FILE_TRANSFER_SECONDS = 60
#: Of the name of a worker, and of the type of a failure.
MAX_NAME_BYTES = 63
#: Nodes keep 4096 bytes of a message, and earlier versions its end, where the cause is not.
MAX_ERROR_BYTES = 4095
MAX_RETRY_AFTER_SECONDS = 86_400
MAX_JSON_DEPTH = 128
#: One request brings less than a node reads, so that one large result does not hold up the others.
MAX_BATCH_OUTCOMES = 100
MAX_BATCH_BYTES = 4 << 20
#: For how long a key is kept that this library has made. It serves to repeat a request, and nodes have room for a million.
GENERATED_KEY_SECONDS = 600
MAX_KEY_SECONDS = 31_536_000
FINAL_STATUSES = ("completed", "failed", "cancelled", "expired")
#: Types of tasks that nodes run themselves, so that a worker may never get them. `exec` is of nodes with programs.
BUILTIN_TASK_TYPES = frozenset({
    "data", "echo", "email", "exec", "fail", "for_each", "gather", "http", "image", "noop", "process", "send_email", "sleep"})
#: The member of a payload that has arguments which are as their defaults.
DEFAULTS_MEMBER = "apus:defaults"
#: The member of a step's payload that says which arguments are results of other steps.
RESULTS_MEMBER = "apus:results"
#: The only member of a value that a codec has encoded.
ENCODED_MEMBER = "apus:encoded"
#: The end of the type of a problem.
KEY_CONFLICT = "#key-conflict"
