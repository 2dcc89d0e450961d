#define _GNU_SOURCE
#include "CChild.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

int child_pipe(int ends[2]) { return pipe2(ends, O_CLOEXEC); }

// Sets up the child and executes the program. This runs after vfork, in the parent's memory, so it must modify nothing there
// except `failure`.
static void exec_child(
    const char *path, char *const arguments[], char *const environment[], const char *directory, const int descriptors[4],
    pid_t parent, bool detached, volatile int *failure) {
    // The program must not inherit ignored signals, and the parent's handlers would run in the parent's memory.
    for (int number = 1; number < NSIG; number++) signal(number, SIG_DFL);
    errno = 0;
    sigset_t none;
    sigemptyset(&none);
    int high[4];
    if (setpgid(0, 0) != 0) goto failed;
    if (!detached && (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)) goto failed;
    if (chdir(directory) != 0) goto failed;
    // Move the descriptors to high numbers first, because one of them may occupy the target number of another.
    for (int number = 0; number < 4; number++) {
        high[number] = fcntl(descriptors[number], F_DUPFD_CLOEXEC, 10);
        if (high[number] < 0) goto failed;
    }
    for (int number = 0; number < 4; number++) {
        if (dup2(high[number], number) < 0) goto failed;
    }
    // Apus opens its descriptors with close-on-exec, but libraries may not.
    close_range(4, ~0U, CLOSE_RANGE_CLOEXEC);
    sigprocmask(SIG_SETMASK, &none, NULL);
    execve(path, arguments, environment);
failed:
    *failure = errno != 0 ? errno : ESRCH;
    _exit(127);
}

pid_t child_start(
    const char *path, char *const arguments[], char *const environment[], const char *directory, const int descriptors[4],
    bool detached) {
    volatile int failure = 0;
    sigset_t all, previous_mask;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous_mask);
    pid_t parent = getpid();
    // fork would copy all page tables, and block the event loop's memory writes while it does.
    pid_t child = vfork();
    if (child == 0) exec_child(path, arguments, environment, directory, descriptors, parent, detached, &failure);
    int reason = child < 0 ? errno : failure;
    pthread_sigmask(SIG_SETMASK, &previous_mask, NULL);
    if (reason == 0) return child;
    // The caller never learns this child's ID, so reap it here.
    if (child > 0) waitpid(child, NULL, 0);
    errno = reason;
    return -1;
}

bool child_has_ended(pid_t child) {
    siginfo_t info = {0};
    return waitid(P_PID, (id_t)child, &info, WEXITED | WNOHANG | WNOWAIT) != 0 || info.si_pid == child;
}

int child_end(pid_t child) {
    int status = SIGKILL;
    kill(-child, SIGKILL);
    // The child may have moved to another process group.
    kill(child, SIGKILL);
    while (waitpid(child, &status, 0) < 0 && errno == EINTR) continue;
    return status;
}
