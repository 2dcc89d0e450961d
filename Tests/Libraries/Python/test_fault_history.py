"""Runs seeds of the `fault_history` package, whose doc comment states the fault model."""

import pathlib
import subprocess
import sys

import pytest
from fault_history.episodes import Episodes
from fault_history.network import can_separate_machines
from fault_history.plan import AVAILABILITY_EPISODES, CHOICES, FIRST_AVAILABILITY_SEED, make_plan
from fault_history.run import run_plan
from harness import Program

#: Each seed has three nodes with default options, and this episode. The longest comes first, so that the others run beside it.
SHORT_RUN = {
    11: Episodes.majority_returns_long_before_the_others,
    40: Episodes.incomplete_replica_returns_first,
    45: Episodes.outdated_minority_survives,
}
#: Together, these seeds have each availability episode once.
AVAILABILITY_RUN = (11220, 10290, 10091, 10507)
THOROUGH_SEEDS = [seed for seed in range(1, 22) if seed not in SHORT_RUN] + [FIRST_AVAILABILITY_SEED + offset for offset in range(15)]


def test_the_chosen_seeds_cover_every_episode():
    """Fails if a change to the plans requires new seeds."""
    for seed, episode in SHORT_RUN.items():
        plan = make_plan(seed)
        assert (plan.node_count, plan.has_separate_machines, plan.options) == (3, False, ()) and episode in plan.episodes, plan
    assert {episode for seed in AVAILABILITY_RUN for episode in make_plan(seed).episodes} == set(AVAILABILITY_EPISODES)
    plans = [make_plan(seed) for seed in (*SHORT_RUN, *THOROUGH_SEEDS)]
    assert {episode for plan in plans for episode in plan.episodes} == {choice.episode for choice in CHOICES} | set(AVAILABILITY_EPISODES)
    assert {plan.node_count for plan in plans} == {1, 2, 3, 4, 5}


#: Runs the command 50 times, with seeds that end at once. The process of seed 9 crashes.
EMPTY_SEEDS = """
    import os, sys
    sys.path.insert(0, sys.argv[1])
    from fault_history import __main__ as command
    from fault_history.history import History
    command.run_plan = lambda plan, _: os._exit(9) if plan.seed == 9 else (History(), None)
    sys.argv[1:] = [sys.argv[2], "--jobs", "3", "--directory", "."]
    sys.exit(any(command.main() for _ in range(50)))
    """


@pytest.mark.second_tier
@pytest.mark.parametrize(("seeds", "code", "message"), [("1-4", 0, "4 of 4 seeds passed"), ("9", 1, "EOFError")], ids=["passed", "crashed"])
def test_the_command_exits_after_its_last_seed(tmp_path, request, seeds, code, message):
    program = Program(tmp_path, EMPTY_SEEDS, pathlib.Path(__file__).parent, seeds)
    request.addfinalizer(program.kill)
    assert program.wait_for_exit() == code and message in program.output, program.output


@pytest.mark.second_tier
def test_acknowledged_changes_hold_in_the_chosen_seeds(tmp_path):
    seeds = (*SHORT_RUN, *AVAILABILITY_RUN)
    command = [sys.executable, pathlib.Path(__file__).with_name("fault_history"), *map(str, seeds), "--jobs", "3", "--directory", tmp_path]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            output = process.communicate(timeout=600)[0]
        finally:
            # After SIGKILL, the command would leave its nodes behind.
            process.terminate()
    assert process.returncode == 0 and f"{len(seeds)} of {len(seeds)} seeds passed" in output, output


@pytest.mark.thorough
@pytest.mark.parametrize("seed", THOROUGH_SEEDS)
def test_acknowledged_changes_hold(seed, tmp_path):
    plan = make_plan(seed)
    _, failure = run_plan(plan, tmp_path)
    assert failure is None, failure
    if plan.has_separate_machines and not can_separate_machines():
        # The seed has passed with its other faults, but the run must not count as a test of partitions.
        pytest.skip("needs root to create a network namespace")
