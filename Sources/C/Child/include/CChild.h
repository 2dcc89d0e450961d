#pragma once

#include <stdbool.h>
#include <sys/types.h>

/// Makes a pipe, to read from the first end. No other program inherits it. Returns -1, with errno, if it cannot.
int child_pipe(int ends[2]);

/// Starts a program that does not outlive the thread that calls this: the kernel ends it with SIGKILL, even if this
/// process is killed. Not so what it starts itself. It leads a process group of its own.
///
/// - descriptors: its 0, 1, 2 and 3; it inherits no others.
/// - stays: it outlives that thread, and this process, too.
///
/// Returns its id; or -1, with errno: why it could not be started.
pid_t child_start(
    const char *path, char *const arguments[], char *const environment[], const char *folder, const int descriptors[4],
    bool stays);

/// Whether the program has ended. It keeps its id until `child_end`, so that nobody else gets its group's.
bool child_has_ended(pid_t child);

/// Ends what is left of a program's group, waits for the program itself, and returns its status as `waitpid` has it.
int child_end(pid_t child);

/// Called before anything else, while there is one thread: the first process of a container (id 1) gets the processes that
/// others leave behind, and has to collect them when they end. It does only that, hands signals on, and ends as its one child
/// does. This returns in the child, which is the program; and at once in any other process.
void child_settle(void);
