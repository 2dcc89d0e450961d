#define _GNU_SOURCE
#include "CChild.h"

#include <errno.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

static _Noreturn void run_init(pid_t node, const sigset_t *all) {
    // If SIGCHLD were ignored, the kernel would reap the node and discard its exit status.
    signal(SIGCHLD, SIG_DFL);
    while (1) {
        siginfo_t info;
        int number = sigwaitinfo(all, &info);
        // Terminal signals already reach the node, which is in the same process group. A second signal would stop it immediately.
        if (number > 0 && number != SIGCHLD && info.si_code != SI_KERNEL) kill(node, number);
        int status;
        pid_t reaped;
        while ((reaped = waitpid(-1, &status, WNOHANG)) > 0) {
            if (reaped != node) continue;
            // When PID 1 exits, the kernel kills the remaining processes of the namespace.
            _exit(WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status));
        }
        if (reaped < 0 && errno == ECHILD) _exit(1);
    }
}

void child_settle(void) {
    if (getpid() != 1) return;
    sigset_t all, previous_mask;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, &previous_mask);
    pid_t node = fork();
    if (node > 0) run_init(node, &all);
    // If fork failed, the node runs as PID 1.
    sigprocmask(SIG_SETMASK, &previous_mask, NULL);
}
