"""Tests the measurements of `scripts/bench --compare` with a queue that runs each job in the client that submits it."""

import collections.abc
import dataclasses
import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).parents[2] / "scripts"))

from benchmarks.compare import jobs, ordinary_loads, report, scenarios
from benchmarks.compare.clients import WARM_UP_JOBS, Load
from benchmarks.compare.deployment import Deployment, Result
from benchmarks.compare.replicated import RabbitMQ

pytestmark = pytest.mark.second_tier

FAULTY_JOB = WARM_UP_JOBS + 5


class InlineQueue(Deployment):
    """Evaluates `fault`, a Python expression, in place of the job `FAULTY_JOB`."""

    loss_timeout_seconds = 0.3
    settle_seconds = 0

    def __init__(self, fault: str = "job.work(number, *rest)") -> None:
        super().__init__("inline", sys.executable)
        self.app = f"""
import time, job
def submit(number, *rest):
    {fault} if number == {FAULTY_JOB} else job.work(number, *rest)
def connect(index):
    return submit, lambda jobs: [submit(*one) for one in jobs]
"""

    def start_servers(self) -> None:
        pass

    def prepare(self, job_ms: int) -> None:
        pass


def measure(load: Load, *fault: str) -> Result:
    with InlineQueue(*fault) as queue:
        return queue.measure(load)


def test_consecutive_measurements_count_only_their_own_jobs() -> None:
    with InlineQueue() as queue:
        assert queue.measure(Load(3, 60, max_jobs=20)).job_count == 60
        assert queue.measure(Load(2, 60, batch=25, max_jobs=50)).job_count == 100


def test_throughput_includes_the_duration_of_the_last_job() -> None:
    assert measure(Load(1, 60, job_ms=20, max_jobs=1)).jobs_per_second <= 50


@pytest.mark.parametrize("leaves_backlog", [False, True])
@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("None", "lost"),
        ("[job.work(number, *rest) for _ in range(2)]", f"job {FAULTY_JOB} ran 2 times"),
        # The number of completed jobs is right.
        ("job.work(number - 1, *rest)", f"job {FAULTY_JOB - 1} ran 2 times"),
        ("job.work(0, *rest)", "job 0 ran, but was not submitted"),
    ],
)
def test_lost_and_duplicated_jobs_fail_the_benchmark(fault: str, message: str, leaves_backlog: bool) -> None:
    with pytest.raises(SystemExit, match=message):
        measure(Load(1, 60, max_jobs=20, leaves_backlog=leaves_backlog), fault)


def test_the_newest_jobs_of_a_sustained_load_are_its_backlog() -> None:
    result = measure(Load(1, 60, max_jobs=6, leaves_backlog=True), "None")
    assert (result.job_count, result.backlog) == (5, 1)


def test_a_stall_delays_the_paced_jobs_that_are_due_meanwhile() -> None:
    result = measure(Load(1, 0.195, rate=100), "(job.work(number, *rest), time.sleep(0.4))")
    assert result.job_count == 20
    assert result.start_ms > 200


def test_busy_share_leaves_out_the_end_of_the_backlog() -> None:
    one_slot = [jobs.Job(second, 0, second, second + 1) for second in range(19)]
    straggler = jobs.Job(19, 0, 100, 101)
    assert jobs.busy_share([*one_slot, straggler], slots=2) == 0.5


def test_peak_concurrency_does_not_count_adjacent_jobs() -> None:
    assert jobs.peak_concurrency([jobs.Job(0, 0, 0, 2), jobs.Job(1, 0, 1, 3), jobs.Job(2, 0, 2, 4)]) == 2


def test_percentile_uses_the_nearest_rank() -> None:
    assert jobs.percentile(range(200, 0, -1), 0.99) == 198
    assert jobs.percentile([7], 0.99) == 7


def test_ratios_are_taken_within_each_round(capsys: pytest.CaptureFixture[str]) -> None:
    template = measure(Load(1, 60, max_jobs=1))

    def rounds(rates: collections.abc.Iterable[float]) -> list[Result]:
        return [dataclasses.replace(template, jobs_per_second=rate) for rate in rates]

    results = {"Apus": rounds([100, 200, 900]), "Other": rounds([50, 400, 450])}
    report.print_columns("Rate", [("Load", results, report.value_and_ratio("jobs_per_second"))])
    assert capsys.readouterr().out == "\n| Rate | Load |\n| --- | --- |\n| Apus | 200 |\n| Other | 400 (2.00) |\n"


def test_selection_accepts_patterns_and_rejects_unknown_names(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("APUS_BENCH_LOADS", "idle,1*-batches")
    assert scenarios.select("APUS_BENCH_LOADS", scenarios.LOADS) == ["10ms-batches", "100ms-batches", "idle"]
    monkeypatch.setenv("APUS_BENCH_LOADS", "5ms-*")
    with pytest.raises(SystemExit, match="nothing matches 5ms"):
        scenarios.select("APUS_BENCH_LOADS", scenarios.LOADS)


@pytest.mark.parametrize(("submitted_per_second", "cell"), [(5000, "90%"), (1000, "no backlog")])
def test_busy_share_is_reported_only_with_a_backlog(submitted_per_second: float, cell: str) -> None:
    result = dataclasses.replace(measure(Load(1, 60, max_jobs=1)), submitted_per_second=submitted_per_second, busy_share=0.9)
    assert report.slots_busy(job_ms=10)({"Queue": [result]}, "Queue") == cell


def test_the_cpu_table_has_ratios_for_servers_and_workers() -> None:
    apus = dataclasses.replace(measure(Load(1, 60, max_jobs=1)), server_us=100, client_us=20, worker_us=30)
    results = {"Apus": [apus], "Other": [dataclasses.replace(apus, server_us=400, worker_us=15)]}
    assert [report.cpu_per_job(results, name) for name in results] == ["100 / 20 / 30", "400 (0.25) / 20 / 15 (2.00)"]


def test_the_peak_rate_is_fixed_or_that_of_rabbitmq_or_that_of_the_reference(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("APUS_BENCH_PEAK_RATE", raising=False)
    template, reference, rabbitmq = measure(Load(1, 60, max_jobs=1)), InlineQueue(), RabbitMQ("RabbitMQ", sys.executable)
    throughput = {
        load: {queue.name: [dataclasses.replace(template, jobs_per_second=rate)] for queue, rate in zip((reference, rabbitmq), rates, strict=True)}
        for load, rates in {"empty-4": (500, 600), "empty-32": (900, 300), "empty-batches": (5000, 5000)}.items()
    }
    assert scenarios.peak_rate([reference, rabbitmq], throughput)[0] == 600
    peak, source = scenarios.peak_rate([reference], throughput)
    assert peak == 900
    assert "RabbitMQ does not take part" in source
    monkeypatch.setenv("APUS_BENCH_PEAK_RATE", "750")
    assert scenarios.peak_rate([reference, rabbitmq], {})[0] == 750


def test_ordinary_loads_are_compared_with_the_earlier_version_and_with_plain(capsys: pytest.CaptureFixture[str]) -> None:
    template = measure(Load(1, 60, max_jobs=1))

    def rounds(server_us: float) -> list[Result]:
        usage = dataclasses.replace(template.usage, result_store_cpu=50e-6)
        return [dataclasses.replace(template, jobs_per_second=10, server_us=server_us, client_us=1, worker_us=2, usage=usage)]

    ordinary_loads.print_loads({"plain": {"Apus": rounds(100), "Earlier": rounds(200)}, "timeout": {"Apus": rounds(150), "Earlier": rounds(600)}})
    assert capsys.readouterr().out.splitlines()[-2:] == [
        "| timeout | Apus | 10 | 100 | 50 | 150 | 1 | 2 | 1.50 |",
        "| timeout | Earlier | 10 (1.00) | 550 (0.18) | 50 (1.00) | 600 (0.25) | 1 (1.00) | 2 (1.00) | 3.00 |",
    ]
