"""Limits that nodes enforce, and names that are part of the protocol."""

from __future__ import annotations

#: The size limit of a request, minus space for the JSON around the result.
MAX_RESULT_BYTES = (16 << 20) - 1024
MAX_CHECKPOINT_BYTES = 4 << 10
MAX_SIGNAL_NAME_BYTES = 200
MAX_AWAITED = 100
MAX_WAIT_SECONDS = 31_536_000
MAX_FILE_BYTES = 12_000_000
#: Added to the request timeout for the upload or download of a file.
FILE_TRANSFER_SECONDS = 60
#: For the names of workers, schedules, task types and failure types.
MAX_NAME_BYTES = 63
#: Nodes keep 4096 bytes of an error message. Earlier versions keep the end of a longer one, which loses the cause.
MAX_ERROR_BYTES = 4095
#: For the `logs` of an error, as JSON. Nodes cannot shorten encoded lines, so they reject more.
MAX_ENCODED_LOG_BYTES = 16 << 10
MAX_RETRY_AFTER_SECONDS = 86_400
MAX_JSON_DEPTH = 128
#: Batches stay below the limits of a node, so that one large result does not delay the others.
MAX_BATCH_OUTCOMES = 200
MAX_BATCH_BYTES = 4 << 20
#: For `GET /api/results`.
MAX_RESULTS_PER_REQUEST = 100
#: The lifetime of a generated idempotency key. It only has to cover the retries of one request, and nodes have capacity for a million keys.
GENERATED_KEY_SECONDS = 600
MAX_KEY_SECONDS = 31_536_000
FINAL_STATUSES = ("completed", "failed", "cancelled", "expired")
#: Task types that nodes run themselves, unless an application has a handler for them. `exec` exists only on nodes that are configured with programs.
BUILTIN_TASK_TYPES = frozenset(
    {"data", "echo", "email", "exec", "fail", "for_each", "gather", "http", "image", "noop", "process", "send_email", "sleep"}
)
#: The built-in types that workflows depend on, which an application cannot replace.
WORKFLOW_TASK_TYPES = frozenset({"for_each", "gather"})
#: The payload member that holds the arguments which equal their defaults.
DEFAULTS_MEMBER = "apus:defaults"
#: The member of a serialized pydantic model that lists the fields which are not in `model_fields_set`.
UNSET_MEMBER = "apus:unset"
#: The member of a step's payload that lists which arguments are results of other steps.
RESULTS_MEMBER = "apus:results"
#: The only member of a value that a codec has encoded.
ENCODED_MEMBER = "apus:encoded"
#: The suffix of the problem type for an idempotency key that belongs to another request.
KEY_CONFLICT = "#key-conflict"
