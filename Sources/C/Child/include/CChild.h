#pragma once

#include <stdbool.h>
#include <sys/types.h>

/// Creates a close-on-exec pipe, whose read end is `ends[0]`. Returns -1 and sets errno on failure.
int child_pipe(int ends[2]);

/// Starts a program as the leader of a new process group.
///
/// The kernel sends the program SIGKILL when the calling thread exits, even if this process is killed. That does not extend to
/// the program's own children.
///
/// - descriptors: Become the program's descriptors 0 to 3. It inherits no others.
/// - detached: Lets the program outlive the calling thread and this process.
///
/// Returns the process ID, or -1 with errno set if the program could not be started.
pid_t child_start(
    const char *path, char *const arguments[], char *const environment[], const char *directory, const int descriptors[4],
    bool detached);

/// Returns whether the program has exited. It is not reaped until `child_end`, so its process group ID cannot be reused.
bool child_has_ended(pid_t child);

/// Kills the program and its process group, reaps the program, and returns its `waitpid` status.
int child_end(pid_t child);

/// Acts as an init process if this process is PID 1, as in a container. Call it first, while there is only one thread.
///
/// PID 1 inherits orphaned processes and must reap them. This function therefore forks, and returns only in the child. The parent
/// reaps orphans, forwards signals, and exits with the child's status. In any other process it returns immediately.
void child_settle(void);
