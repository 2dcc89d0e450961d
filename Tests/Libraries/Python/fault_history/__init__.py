"""A black-box test that records what a cluster of real processes answers under faults, and checks that history.

The test uses only HTTP, signals, the `apus` command and the nodes' files. It knows no file format and no peer message.
A seed determines the cluster and the faults. It does not determine the timing, so a failure may need several runs to reappear.

| Module | Purpose |
| --- | --- |
| `network` | the nodes' addresses, and partitions |
| `cluster` | starts, kills and pauses the nodes |
| `damage` | corrupts a data directory |
| `disks` | slows or stalls a disk |
| `episodes` | sequences of faults |
| `availability`, `backlog` | episodes during which the cluster must keep working, and their tasks |
| `plan` | derives a cluster and its episodes from a seed |
| `client`, `workload` | send requests, and record them in a `history` |
| `checker` | the rules that every history must satisfy |
| `run`, `__main__` | run one seed, or many |

**Fault model.** Any nodes may be killed, paused or partitioned at any time. All of them return in the end, and no operator command
is run. Any disks may be slow or stall. Damage is restricted, because no system survives the loss of every copy:

- At least one listed replica of each ledger is always undamaged. The test damages one node at a time, and only a node that crashed
  while the cluster was healthy and fully replicated. Other nodes may crash at the same moment.
- A file or directory is rolled back only if a majority of the other voters has stored the newest view. The test therefore needs
  three nodes for a rollback, and suspends settings changes before the crash. The same applies to an emptied directory.
- A node checks a result file only when it reads the file, or once a day. After damaging one, the test damages no other node.
- Payloads are also damaged under a running node of a healthy cluster. After that, too, the test damages no other node.
- A single node suffers only damage that destroys no data: to one copy of `node` or `view`, to a file that holds neither tasks nor
  results, or after the end of the journal.
"""
