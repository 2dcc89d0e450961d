/* A minimal io_uring(7) wrapper with one write in flight. It avoids a build and runtime dependency on liburing for three calls. */

#include <errno.h>
#include <fcntl.h>
#include <linux/fs.h>
#include <linux/io_uring.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

/* glibc defines O_DIRECT only with _GNU_SOURCE. */
static const int apus_direct = __O_DIRECT;

/* IORING_SETUP_COOP_TASKRUN (Linux 5.19), which older headers lack. It keeps completions from interrupting the thread. */
#define APUS_RING_FLAGS (1U << 8)

struct apus_ring {
    int descriptor;
    char *queues;
    size_t bytes;
    struct io_uring_sqe *request;
    struct io_uring_params layout;
};

static inline unsigned *apus_ring_field(const struct apus_ring *ring, unsigned offset) {
    return (unsigned *)(ring->queues + offset);
}

static inline void apus_ring_close(struct apus_ring *ring) {
    if (ring->queues != MAP_FAILED) munmap(ring->queues, ring->bytes);
    if (ring->request != MAP_FAILED) munmap(ring->request, sizeof *ring->request);
    close(ring->descriptor);
}

/* Creates the ring. Returns false if the kernel is too old, or if this process is not allowed to use io_uring. */
static inline bool apus_ring_open(struct apus_ring *ring) {
    ring->layout = (struct io_uring_params){.flags = APUS_RING_FLAGS};
    ring->descriptor = (int)syscall(SYS_io_uring_setup, 1, &ring->layout);
    if (ring->descriptor < 0) return false;
    /* Both queues share one mapping, which ends with the submission index array. The array is zeroed, so it already refers to
       entry 0. */
    ring->bytes = ring->layout.sq_off.array + sizeof(unsigned);
    int access = PROT_READ | PROT_WRITE;
    ring->queues = mmap(NULL, ring->bytes, access, MAP_SHARED, ring->descriptor, IORING_OFF_SQ_RING);
    ring->request = mmap(NULL, sizeof *ring->request, access, MAP_SHARED, ring->descriptor, IORING_OFF_SQES);
    if (ring->queues != MAP_FAILED && ring->request != MAP_FAILED) return true;
    apus_ring_close(ring);
    return false;
}

/* Submits a write that is durable once it completes. Returns false if the kernel rejected it, in which case it never runs.
   Without IOSQE_ASYNC, the kernel first tries the write on the calling thread. ext4 updates the file's mtime there, which can
   wait for a journal commit, so a stalled disk would block the event loop. */
static inline bool apus_ring_write(struct apus_ring *ring, int file, const void *bytes, unsigned count, uint64_t offset) {
    *ring->request = (struct io_uring_sqe){
        .opcode = IORING_OP_WRITE, .flags = IOSQE_ASYNC, .fd = file, .addr = (uintptr_t)bytes, .len = count, .off = offset,
        .rw_flags = RWF_DSYNC};
    unsigned *tail = apus_ring_field(ring, ring->layout.sq_off.tail);
    __atomic_add_fetch(tail, 1, __ATOMIC_RELEASE);
    if (syscall(SYS_io_uring_enter, ring->descriptor, 1, 0, 0, NULL, 0) == 1) return true;
    __atomic_sub_fetch(tail, 1, __ATOMIC_RELEASE);
    return false;
}

/* Consumes the write's completion, or returns false if there is none yet. `result` receives the byte count or a negative errno. */
static inline bool apus_ring_take(struct apus_ring *ring, int *result) {
    const struct io_cqring_offsets *offsets = &ring->layout.cq_off;
    unsigned *head = apus_ring_field(ring, offsets->head);
    if (*head == __atomic_load_n(apus_ring_field(ring, offsets->tail), __ATOMIC_ACQUIRE)) return false;
    const struct io_uring_cqe *completions = (const struct io_uring_cqe *)(ring->queues + offsets->cqes);
    *result = completions[*head & *apus_ring_field(ring, offsets->ring_mask)].res;
    __atomic_add_fetch(head, 1, __ATOMIC_RELEASE);
    return true;
}
