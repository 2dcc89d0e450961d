"""Every kind of worker gives a task the outcome that `conformance/scenarios.py` allows, whatever happens during the task's lease.

All selected cells run concurrently before the first test. `-k` selects cells, as in `-k "swift and sigterm"`.
`APUS_TEST_SWIFT_PROGRAMS` names the directory that has the executable of the target `ConformanceWorker`.
"""

import asyncio
import itertools

import pytest
from conformance.kinds import CELLS, Program
from conformance.scenarios import IMPOSSIBLE, SCENARIOS, Event, Point
from conformance.schedule import run_cells
from earlier_libraries import SKIP_REASON, lacks_history
from npm_projects import NO_TOOLS_REASON, lacks_tools

pytestmark = pytest.mark.second_tier


def skip_reason(program):
    if program is Program.TYPESCRIPT and lacks_tools():
        return NO_TOOLS_REASON
    return SKIP_REASON if program.is_released and lacks_history() else None


@pytest.fixture(scope="module")
def trials(request, tmp_path_factory):
    cells = [item.callspec.params["cell"] for item in request.session.items if item.module is request.module and "cell" in item.fixturenames]
    runnable = [cell for cell in cells if not skip_reason(cell.program)]
    return asyncio.run(run_cells(runnable, tmp_path_factory.mktemp("conformance")))


@pytest.mark.parametrize("cell", CELLS, ids=lambda cell: cell.name)
def test_the_task_ends_as_specified(trials, cell):
    if cell not in trials:
        pytest.skip(skip_reason(cell.program))
    trial = trials[cell]
    if trial.error:
        raise AssertionError(f"{trial.error!r}; see {trial.directory}") from trial.error
    result = trial.result(cell)
    assert result in cell.allowed, f"{result}; see {trial.directory}; {trial.timelines.get(cell)}"


def test_the_table_has_a_row_for_every_event_at_every_point():
    rows = [(scenario.event, scenario.point) for scenario in SCENARIOS if not scenario.is_for_endpoints]
    assert sorted([*rows, *IMPOSSIBLE], key=str) == sorted(itertools.product(Event, Point), key=str)
    assert all(any(cell.scenario is scenario for cell in CELLS) for scenario in SCENARIOS)


def test_no_row_lets_an_at_most_once_task_start_twice():
    assert all(starts <= 1 for cell in CELLS if cell.delivery == "at_most_once" for _, starts in cell.allowed)
