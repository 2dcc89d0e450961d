// Counts calls by interposing functions of the Swift runtime and the C library in the test executable.

#define _GNU_SOURCE
#include "operation_counter.h"

#include <dlfcn.h>
#include <stddef.h>

static _Thread_local struct { uint64_t retains, allocations, blocks; } counts __attribute__((tls_model("initial-exec")));

// Threads that race to look up the original all store the same address.
#define INTERPOSE(name, Argument, counting)                                           \
    void *name(Argument argument) {                                                   \
        static void *(*stored)(Argument);                                             \
        void *(*original)(Argument) = __atomic_load_n(&stored, __ATOMIC_RELAXED);     \
        if (!original) {                                                              \
            original = (void *(*)(Argument))dlsym(RTLD_NEXT, #name);                  \
            __atomic_store_n(&stored, original, __ATOMIC_RELAXED);                    \
        }                                                                             \
        counting;                                                                     \
        return original(argument);                                                    \
    }

INTERPOSE(swift_retain, void *, counts.retains++)
INTERPOSE(swift_bridgeObjectRetain, void *, counts.retains++)

// The sanitizers define `malloc` themselves.
#if !__has_feature(address_sanitizer) && !__has_feature(thread_sanitizer)
INTERPOSE(malloc, size_t, (counts.allocations++, counts.blocks += argument / 64))
#endif

uint64_t apus_operation_count(void) { return counts.retains + counts.allocations + counts.blocks; }
uint64_t apus_retain_count(void) { return counts.retains; }
uint64_t apus_allocation_count(void) { return counts.allocations; }
