#define _GNU_SOURCE
#include "CChild.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

int child_pipe(int ends[2]) { return pipe2(ends, O_CLOEXEC); }

// Runs in the memory of the parent, whose thread waits meanwhile: it may change nothing there but `failure`.
static void become(
    const char *path, char *const arguments[], char *const environment[], const char *folder, const int descriptors[4],
    pid_t parent, bool stays, volatile int *failure) {
    // What the parent catches or ignores is not the program's business. Handlers would run in the parent's memory.
    for (int number = 1; number < NSIG; number++) signal(number, SIG_DFL);
    errno = 0;
    sigset_t none;
    sigemptyset(&none);
    int high[4];
    if (setpgid(0, 0) != 0) goto failed;
    if (!stays && (prctl(PR_SET_PDEATHSIG, SIGKILL) != 0 || getppid() != parent)) goto failed;
    if (chdir(folder) != 0) goto failed;
    // First out of the way: one of them may have the number that another one is to have.
    for (int number = 0; number < 4; number++) {
        high[number] = fcntl(descriptors[number], F_DUPFD_CLOEXEC, 10);
        if (high[number] < 0) goto failed;
    }
    for (int number = 0; number < 4; number++) {
        if (dup2(high[number], number) < 0) goto failed;
    }
    // All others of this program close by themselves; a library's may not.
    close_range(4, ~0U, CLOSE_RANGE_CLOEXEC);
    sigprocmask(SIG_SETMASK, &none, NULL);
    execve(path, arguments, environment);
failed:
    *failure = errno != 0 ? errno : ESRCH;
    _exit(127);
}

pid_t child_start(
    const char *path, char *const arguments[], char *const environment[], const char *folder, const int descriptors[4],
    bool stays) {
    volatile int failure = 0;
    sigset_t all, before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    pid_t parent = getpid();
    // A fork would copy the tables of all memory, while the node's loop waits to write there.
    pid_t child = vfork();
    if (child == 0) become(path, arguments, environment, folder, descriptors, parent, stays, &failure);
    int reason = child < 0 ? errno : failure;
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (reason == 0) return child;
    // Nobody else hears of it.
    if (child > 0) waitpid(child, NULL, 0);
    errno = reason;
    return -1;
}

bool child_has_ended(pid_t child) {
    siginfo_t told = {0};
    return waitid(P_PID, (id_t)child, &told, WEXITED | WNOHANG | WNOWAIT) != 0 || told.si_pid == child;
}

int child_end(pid_t child) {
    int status = SIGKILL;
    kill(-child, SIGKILL);
    // It may have changed to another group.
    kill(child, SIGKILL);
    while (waitpid(child, &status, 0) < 0 && errno == EINTR) continue;
    return status;
}
