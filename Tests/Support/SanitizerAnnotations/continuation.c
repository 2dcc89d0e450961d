// Tells ThreadSanitizer that a task continues after its continuation was resumed, even if the task never had to suspend.
//
// The Swift runtime announces a release on the task when a continuation is resumed, but the matching acquire only when an executor
// runs the task again. If another thread resumes the continuation before the task suspends, the task just keeps running, and the
// sanitizer would report its use of the result. The caller of `withCheckedContinuation` first frees that function's frame, so the
// acquire is added there.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <sanitizer/tsan_interface.h>

static __attribute__((swiftcall)) void (*original_dealloc)(void *);
static __attribute__((swiftcall)) void *(*current_task)(void);

__attribute__((constructor)) static void find_originals(void) {
    original_dealloc = dlsym(RTLD_NEXT, "swift_task_dealloc");
    current_task = dlsym(RTLD_NEXT, "swift_task_getCurrent");
}

__attribute__((swiftcall, visibility("hidden"))) void swift_task_dealloc(void *frame) {
    void *task = current_task();
    if (task) __tsan_acquire(task);
    original_dealloc(frame);
}
