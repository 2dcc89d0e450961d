"""Prints results as Markdown tables.

A shared machine changes its speed within minutes, so each ratio is the median of the ratios within each round.
"""

import collections.abc
import statistics

from benchmarks.compare.deployment import TOTAL_SLOTS, Result

#: The rounds of one load, by deployment. The first deployment is the reference for ratios.
Results = dict[str, list[Result]]
#: Formats the cell of one deployment.
Cell = collections.abc.Callable[[Results, str], str]


def median(rounds: list[Result], field: str) -> float:
    return float(statistics.median(getattr(result, field) for result in rounds))


def median_ratio(numerators: list[Result], denominators: list[Result], field: str) -> float:
    return float(statistics.median(getattr(one, field) / getattr(other, field) for one, other in zip(numerators, denominators, strict=True)))


def value(field: str, style: str = ",.0f", unit: str = "") -> Cell:
    return lambda results, name: f"{median(results[name], field):{style}}{unit}"


def value_and_ratio(field: str, style: str = ",.0f", unit: str = "") -> Cell:
    """Shows the median, and in parentheses the ratio of the reference to this deployment."""

    def cell(results: Results, name: str) -> str:
        reference = next(iter(results))
        ratio = "" if name == reference else f" ({median_ratio(results[reference], results[name], field):.2f})"
        return value(field, style, unit)(results, name) + ratio

    return cell


def slots_busy(job_ms: int) -> Cell:
    """A client that submits more slowly than the slots can run the jobs leaves them idle, which says nothing about the workers."""

    def cell(results: Results, name: str) -> str:
        has_backlog = median(results[name], "submitted_per_second") > TOTAL_SLOTS * 1000 / job_ms
        return value("busy_share", ".0%")(results, name) if has_backlog else "no backlog"

    return cell


def cpu_per_job(results: Results, name: str) -> str:
    return " / ".join(cell(results, name) for cell in (value_and_ratio("server_us"), value("client_us"), value_and_ratio("worker_us")))


def print_table(header: list[str], rows: list[list[str]]) -> None:
    print("", *(f"| {' | '.join(cells)} |" for cells in (header, ["---"] * len(header), *rows)), sep="\n", flush=True)


def print_columns(title: str, columns: collections.abc.Sequence[tuple[str, Results, Cell]]) -> None:
    """Prints a row for each deployment, or nothing if there are no columns."""
    if columns:
        rows = [[name, *(cell(results, name) for _, results, cell in columns)] for name in columns[0][1]]
        print_table([title, *(label for label, _, _ in columns)], rows)


def print_results(title: str, results: Results, backlog_job_ms: int = 0) -> None:
    """Prints the figures of one load. With `backlog_job_ms`, the job length of a load with a backlog, it adds the share of busy slots."""
    cells = {
        "Jobs/s (first row / this)": value_and_ratio("jobs_per_second"),
        "Submission": value("submit_ms", ",.2f", " ms"),
        "Time to start": value("start_ms", ",.2f", " ms"),
        "p99": value("start_p99_ms", ",.2f", " ms"),
        "Server µs": value("server_us"),
        "Server µs / first row": lambda results, name: f"{median_ratio(results[name], next(iter(results.values())), 'server_us'):.2f}",
        "Client µs": value("client_us"),
        "Worker µs": value("worker_us"),
    }
    if backlog_job_ms:
        cells["Slots busy"] = slots_busy(backlog_job_ms)
    print_columns(title, [(label, results, cell) for label, cell in cells.items()])
