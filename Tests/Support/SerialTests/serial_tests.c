// Makes plain `swift test` run one test at a time, as `scripts/test` does with `--no-parallel`. Otherwise tests that compute would hold
// the threads that the timers of other tests need. Swift Testing reads this variable since Swift 6.3.

#include <stdlib.h>

__attribute__((constructor)) static void run_tests_serially(void) {
    setenv("SWT_EXPERIMENTAL_MAXIMUM_PARALLELIZATION_WIDTH", "1", 0);
}
