"""Runs seeds of the fault history test against the executable in APUS_TEST_BINARY, and exits with 1 if any of them fails."""

import argparse
import collections
import contextlib
import multiprocessing.connection
import pathlib
import shutil
import signal
import sys
import tempfile

# When Python runs a directory, neither the package nor the harness is on the module path.
TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path[:1] = [str(TESTS), str(TESTS.parents[1] / "Support/python"), str(TESTS.parents[2] / "Sources/Clients/python")]

from fault_history.network import can_separate_machines  # noqa: E402
from fault_history.plan import make_plan  # noqa: E402
from fault_history.run import run_plan  # noqa: E402


def parse_seeds(text):
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def exit_on_sigterm():
    """Unwinds the stack, which kills the nodes."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))


def run_seed(parent, plan, results):
    """Keeps the directory only if the seed fails."""
    directory = pathlib.Path(tempfile.mkdtemp(prefix=f"apus-seed-{plan.seed}-", dir=parent)).resolve()
    history, failure = run_plan(plan, directory)
    if failure:
        (directory / "report").write_text(failure + "\n")
    else:
        shutil.rmtree(directory)
    results.send((plan, failure, history.now(), collections.Counter(operation.outcome.value for operation in history.operations)))


def run_in_processes(plans, jobs, parent):
    """Yields each seed's result. Each seed has its own process, which holds the seed's ports until it exits.

    A `Pool` would stop its idle processes with SIGTERM, and then wait forever for one that lost the signal because it had just been forked.
    """
    context, waiting, running = multiprocessing.get_context("fork"), collections.deque(plans), {}
    try:
        while waiting or running:
            while waiting and len(running) < jobs:
                receiver, sender = context.Pipe(duplex=False)
                with sender:
                    process = context.Process(target=run_seed, args=(parent, waiting.popleft(), sender))
                    process.start()
                    running[receiver] = process
            for receiver in multiprocessing.connection.wait(running):
                with receiver:
                    # Raises `EOFError` if the process has crashed.
                    yield receiver.recv()
                running.pop(receiver).join()
    finally:
        for process in running.values():
            process.terminate()
        for process in running.values():
            process.join()


def run_all(plans, jobs, parent):
    failed, outcomes = [], collections.Counter()
    with contextlib.closing(run_in_processes(plans, jobs, parent)) as results:
        for plan, failure, seconds, counts in results:
            print(f"FAILED in {seconds:.0f} s, {failure}\n" if failure else f"passed in {seconds:.0f} s, {plan}", flush=True)
            outcomes += counts
            failed += [plan.seed] if failure else []
    print(f"{len(plans) - len(failed)} of {len(plans)} seeds passed; operations: {', '.join(f'{count} {name}' for name, count in outcomes.items())}")
    if failed:
        print("Failed seeds:", *sorted(failed))
    return 1 if failed else 0


def main():
    parser = argparse.ArgumentParser(prog="Tests/Libraries/Python/fault_history", description=__doc__)
    parser.add_argument("seeds", nargs="+", type=parse_seeds, help="a seed, or a range such as 1-100")
    parser.add_argument("--jobs", type=int, default=1, help="the number of clusters that run at a time")
    parser.add_argument("--directory", type=pathlib.Path, help="where to keep the logs of failed seeds (default: the temporary directory)")
    parser.add_argument("--list", action="store_true", help="print each seed's cluster and episodes instead of running it")
    arguments = parser.parse_args()
    plans = [make_plan(seed) for seeds in arguments.seeds for seed in seeds]
    if arguments.list:
        print(*plans, sep="\n")
        return 0
    if any(plan.has_separate_machines for plan in plans) and not can_separate_machines():
        print("Network namespaces need root, so all nodes run on one machine, and pauses replace partitions.")
    if arguments.directory:
        arguments.directory.mkdir(parents=True, exist_ok=True)
    exit_on_sigterm()
    return run_all(plans, arguments.jobs, arguments.directory)


if __name__ == "__main__":
    sys.exit(main())
