#include <errno.h>
#include <time.h>
#include <linux/errqueue.h>
#include <linux/falloc.h>
#include <malloc.h>
#include <netinet/in.h>
#include <pthread.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/types.h>
#include <unistd.h>
#include <uv.h>

#include "ring.h"

/* Wrappers for variadic functions and control message macros, which Swift cannot use. */

/* Returns the number of processors that the process may use. Before libuv 1.44, its CPU affinity is ignored. */
static inline unsigned apus_available_parallelism(void) {
#if UV_VERSION_HEX >= 0x012c00
    return uv_available_parallelism();
#else
    return (unsigned)sysconf(_SC_NPROCESSORS_ONLN);
#endif
}

/* Names the calling thread. The kernel truncates the name to 15 bytes. */
static inline void apus_name_thread(const char *name) {
    prctl(PR_SET_NAME, name, 0, 0, 0);
}

/* Removes one entry from a UDP socket's error queue, and returns its errno, or 0 if the queue is empty. `destination` receives
   the address of the failed datagram, with the family AF_UNSPEC if the kernel does not report it. */
static inline int apus_take_socket_error(int fd, struct sockaddr_storage *destination) {
    char control[512];
    struct msghdr message = {0};
    message.msg_name = destination;
    message.msg_namelen = sizeof *destination;
    message.msg_control = control;
    message.msg_controllen = sizeof control;
    memset(destination, 0, sizeof *destination);
    if (recvmsg(fd, &message, MSG_ERRQUEUE | MSG_DONTWAIT) < 0) return 0;
    if (message.msg_namelen == 0) destination->ss_family = AF_UNSPEC;
    for (struct cmsghdr *part = CMSG_FIRSTHDR(&message); part; part = CMSG_NXTHDR(&message, part)) {
        if ((part->cmsg_level == SOL_IP && part->cmsg_type == IP_RECVERR) ||
            (part->cmsg_level == SOL_IPV6 && part->cmsg_type == IPV6_RECVERR)) {
            const struct sock_extended_err *error = (const struct sock_extended_err *)CMSG_DATA(part);
            return error->ee_errno ? (int)error->ee_errno : EIO;
        }
    }
    return EIO;
}

/* glibc declares fallocate only with _GNU_SOURCE, which its Clang module is built without. */
extern int fallocate(int fd, int mode, off_t offset, off_t length);

/* Atomically swaps two paths. Returns 0, or -1 with errno set, which is EINVAL if the file system lacks support. */
extern int renameat2(int olddir, const char *oldpath, int newdir, const char *newpath, unsigned int flags);
static inline int apus_exchange(const char *one, const char *other) {
    return renameat2(AT_FDCWD, one, AT_FDCWD, other, 1 << 1);
}

/* Preallocates disk space for the first `length` bytes without changing the file's size. Returns 0, or -1 with errno set. */
static inline int apus_reserve(int fd, off_t length) {
    return fallocate(fd, FALLOC_FL_KEEP_SIZE, 0, length);
}

/* Frees the disk space of a range, which then reads as zeros. Returns 0, or -1 with errno set. */
static inline int apus_punch_hole(int fd, off_t offset, off_t length) {
    return fallocate(fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, offset, length);
}
