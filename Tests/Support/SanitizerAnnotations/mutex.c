// Tells ThreadSanitizer when a contended `Mutex` of the Swift standard library passes to another thread.
//
// The uncontended paths are inlined into the caller, so the sanitizer sees their atomic operations. The contended paths are in a
// library that is not instrumented, so it would report the protected value as a data race. These functions interpose those paths.
// They announce only the ordering that the mutex guarantees, on the address that the inlined paths use, and so hide no real race.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <sanitizer/tsan_interface.h>
#include <stdbool.h>
#include <stdint.h>

// The mangled name of a method of `_MutexHandle`. If a Swift release renames one, the false reports return.
#define METHOD(name) "$s15Synchronization12_MutexHandleV" name
#define LOCK METHOD("9_lockSlowyys6UInt32VF")
#define TRY_LOCK METHOD("12_tryLockSlowSbyF")
#define UNLOCK METHOD("11_unlockSlowyyF")

// Hidden, so that libraries that are not instrumented keep calling the originals.
#define SWIFT_METHOD __attribute__((swiftcall, visibility("hidden")))
#define SELF __attribute__((swift_context))

SWIFT_METHOD void lock(uint32_t thread, void *mutex SELF) __asm__(LOCK);
SWIFT_METHOD bool try_lock(void *mutex SELF) __asm__(TRY_LOCK);
SWIFT_METHOD void unlock(void *mutex SELF) __asm__(UNLOCK);

static __typeof__(lock) *original_lock;
static __typeof__(try_lock) *original_try_lock;
static __typeof__(unlock) *original_unlock;

__attribute__((constructor)) static void find_originals(void) {
    original_lock = dlsym(RTLD_NEXT, LOCK);
    original_try_lock = dlsym(RTLD_NEXT, TRY_LOCK);
    original_unlock = dlsym(RTLD_NEXT, UNLOCK);
}

SWIFT_METHOD void lock(uint32_t thread, void *mutex SELF) {
    original_lock(thread, mutex);
    __tsan_acquire(mutex);
}

SWIFT_METHOD bool try_lock(void *mutex SELF) {
    bool is_locked = original_try_lock(mutex);
    if (is_locked) __tsan_acquire(mutex);
    return is_locked;
}

SWIFT_METHOD void unlock(void *mutex SELF) {
    __tsan_release(mutex);
    original_unlock(mutex);
}
