#include <stdint.h>

/// The calling thread's retains and allocations so far. An allocation counts once more for every 64 bytes, so that copying a
/// collection of plain values counts, too.
uint64_t apus_operation_count(void);

/// The calling thread's retains so far, and its allocations of any size.
uint64_t apus_retain_count(void);
uint64_t apus_allocation_count(void);
