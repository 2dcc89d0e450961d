#define _GNU_SOURCE
#include "CChild.h"

#include <errno.h>
#include <signal.h>
#include <sys/wait.h>
#include <unistd.h>

static _Noreturn void look_after(pid_t node, const sigset_t *all) {
    // An ignored one would have the kernel collect the node, too, and nobody would know how it has ended.
    signal(SIGCHLD, SIG_DFL);
    while (1) {
        siginfo_t told;
        int number = sigwaitinfo(all, &told);
        // What a terminal sends comes to the node as well: both are in its group. Twice would end the node at once.
        if (number > 0 && number != SIGCHLD && told.si_code != SI_KERNEL) kill(node, number);
        int status;
        pid_t ended;
        while ((ended = waitpid(-1, &status, WNOHANG)) > 0) {
            if (ended != node) continue;
            // The kernel ends all that is left here.
            _exit(WIFSIGNALED(status) ? 128 + WTERMSIG(status) : WEXITSTATUS(status));
        }
        if (ended < 0 && errno == ECHILD) _exit(1);
    }
}

void child_settle(void) {
    if (getpid() != 1) return;
    sigset_t all, before;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, &before);
    pid_t node = fork();
    if (node > 0) look_after(node, &all);
    // A node that cannot have a process of its own works as this one.
    sigprocmask(SIG_SETMASK, &before, NULL);
}
