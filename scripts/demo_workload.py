"""The tasks that `scripts/demo` submits, and the checks of their results."""

import argparse
import base64
import collections
import email
import email.policy
import gzip
import io
import json
import math
import os
import pathlib
import typing
from collections.abc import Callable, Iterator

import numpy
import PIL.features
import sklearn.datasets
from PIL import Image, ImageChops, ImageStat

DATA = os.path.join(os.path.dirname(sklearn.datasets.__file__), "data")
IMAGES = os.path.join(os.path.dirname(sklearn.datasets.__file__), "images")
# The largest relative error allowed between two floating-point computations of an aggregate.
AGGREGATE_TOLERANCE = 1e-12
# The largest mean absolute difference allowed per color channel, out of 255. Resampling filters differ by up to this much.
COLOR_TOLERANCE = 6

# A task of the demo: its submission, its final state, and the data needed to check its result.
Job = dict[str, typing.Any]
Table = tuple[str, str, str, bool, list[str], str | None]

OPERATIONS: dict[str, Callable[[typing.Any], typing.Any]] = {
    "count": len,
    "sum": math.fsum,
    "mean": numpy.mean,
    "min": numpy.min,
    "max": numpy.max,
    "median": numpy.median,
    "std": numpy.std,
    "var": numpy.var,
}


def sample_tables() -> list[Table]:
    """Returns, for each sample CSV file: its name, text, delimiter, whether it has a header, its columns, and the column to group by."""

    def read_csv(name: str) -> str:
        path = os.path.join(DATA, name)
        content = pathlib.Path(path).read_bytes()
        return (gzip.decompress(content) if name.endswith(".gz") else content).decode()

    def column_names(load: Callable[[], typing.Any], *more: str) -> list[str]:
        return [str(name) for name in load().feature_names] + list(more)

    sets = sklearn.datasets
    diabetes = ["age", "sex", "bmi", "bp", "s1", "s2", "s3", "s4", "s5", "s6"]
    return [
        ("iris.csv", read_csv("iris.csv"), ",", True, column_names(sets.load_iris, "target"), "target"),
        ("wine_data.csv", read_csv("wine_data.csv"), ",", True, column_names(sets.load_wine, "target"), "target"),
        ("breast_cancer.csv", read_csv("breast_cancer.csv"), ",", True, column_names(sets.load_breast_cancer, "target"), "target"),
        ("digits.csv", read_csv("digits.csv.gz"), ",", False, column_names(sets.load_digits, "target"), "target"),
        ("diabetes_data_raw.csv", read_csv("diabetes_data_raw.csv.gz"), " ", False, diabetes, "sex"),
        ("diabetes_target.csv", read_csv("diabetes_target.csv.gz"), ",", False, ["progression"], None),
        ("linnerud_exercise.csv", read_csv("linnerud_exercise.csv"), " ", True, ["Chins", "Situps", "Jumps"], None),
        ("linnerud_physiological.csv", read_csv("linnerud_physiological.csv"), " ", True, ["Weight", "Waist", "Pulse"], None),
    ]


def data_jobs() -> Iterator[Job]:
    """Yields two jobs per numeric column, which compute every aggregate by group: over all rows, and over the rows above the mean.

    Only every fourth of the 64 pixel columns in digits.csv is used.
    """
    for name, text, delimiter, header, columns, group in sample_tables():
        values = numpy.genfromtxt(io.StringIO(text), delimiter=delimiter, skip_header=int(header))
        values = values.reshape(-1, len(columns))
        chosen = [c for c in columns if c != group][:: 4 if name == "digits.csv" else 1]
        for column in chosen:
            threshold = float(numpy.mean(values[:, columns.index(column)]))
            for filtered in (False, True):
                payload = {
                    "input": {"format": "csv", "text": text, "delimiter": delimiter, "header": header, "columns": columns},
                    "aggregate": [{"op": op, "column": column, "as": op} for op in OPERATIONS],
                }
                if group:
                    payload["group_by"] = [group]
                if filtered:
                    payload["filter"] = [{"column": column, "op": ">", "value": threshold}]
                yield {
                    "type": "data",
                    "payload": payload,
                    "values": values,
                    "columns": columns,
                    "group": group,
                    "column": column,
                    "threshold": threshold if filtered else None,
                    "name": f"{name}: {column}{' above its mean' if filtered else ''}",
                }


def image_jobs() -> Iterator[Job]:
    for photograph in ("china.jpg", "flower.jpg"):
        path = os.path.join(IMAGES, photograph)
        content = base64.b64encode(pathlib.Path(path).read_bytes()).decode()
        for kind in ("jpeg", "png", "webp"):
            for side in (48, 64, 96, 128, 256):
                yield {
                    "type": "image",
                    "path": path,
                    "side": side,
                    "name": f"{photograph}: {side} {kind}",
                    "payload": {
                        "operation": "thumbnail",
                        "input": {"base64": content},
                        "width": side,
                        "height": side,
                        "format": kind,
                        **({} if kind == "png" else {"quality": 90}),
                    },
                }


def email_jobs(count: int) -> Iterator[Job]:
    for number in range(count):
        yield {
            "type": "email",
            "name": f"email {number}",
            "payload": {
                "to": [f"Käufer {number} <buyer{number}@example.com>"],
                "from": "Apus <shop@example.com>",
                "subject": f"Your order {number} – thank you ✓",
                "text": f"Grüße, order {number} is on its way.\n",
                "html": f"<p>Grüße, order <b>{number}</b> is on its way.</p>\n",
                "attachments": [
                    {
                        "filename": f"order-{number}.csv",
                        "content_type": "text/csv",
                        "content_base64": base64.b64encode(f"order\n{number}\n".encode()).decode(),
                    }
                ],
            },
        }


def jobs(emails: int) -> list[Job]:
    return [*data_jobs(), *image_jobs(), *email_jobs(emails)]


def check_data(job: Job, relative_errors: list[float]) -> None:
    """Compares every aggregate with numpy's, and appends the relative errors to `relative_errors`."""
    values, result = job["values"], job["task"]["result"]
    column = job["columns"].index(job["column"])
    filtered = values if job["threshold"] is None else values[values[:, column] > job["threshold"]]
    keys = [None] if job["group"] is None else list(dict.fromkeys(filtered[:, job["columns"].index(job["group"])]))
    if result["input_rows"] != len(values) or len(result["rows"]) != len(keys):
        raise ValueError(f"{result['input_rows']} rows in {len(result['rows'])} groups, expected {len(values)} in {len(keys)}")
    for key, row in zip(keys, result["rows"]):
        if key is not None and row[job["group"]] != key:
            raise ValueError(f"group {row[job['group']]}, expected {key}")
        group_rows = filtered if key is None else filtered[filtered[:, job["columns"].index(job["group"])] == key]
        for operation, compute in OPERATIONS.items():
            actual, expected = row[operation], float(compute(group_rows[:, column]))
            error = abs(actual - expected) / (abs(expected) or 1)
            relative_errors.append(error)
            if not error <= AGGREGATE_TOLERANCE:
                raise ValueError(f"{operation} of group {key} is {actual}, but numpy computes {expected}")


def check_image(job: Job, work: str, color_differences: list[float]) -> None:
    """Compares the size and colors with Pillow's thumbnail, and appends the mean difference to `color_differences`."""
    result = job["task"]["result"]
    image = Image.open(os.path.join(work, result["file"]))
    image.load()
    reference = Image.open(job["path"])
    reference.thumbnail((job["side"], job["side"]), Image.LANCZOS)
    # Encode the reference image the same way. libvips disables JPEG chroma subsampling at quality 90 and above.
    encoded = io.BytesIO()
    options = {"subsampling": 0} if image.format == "JPEG" else {}
    reference.save(encoded, image.format, quality=job["payload"].get("quality", 90), **options)
    reference = Image.open(encoded)
    if image.format.lower() != job["payload"]["format"] or image.size != (result["width"], result["height"]):
        raise ValueError(f"the image is {image.format} {image.size}, but the task reported {result}")
    if any(abs(a - b) > 1 for a, b in zip(image.size, reference.size)):
        raise ValueError(f"the image size is {image.size}, but Pillow produces {reference.size}")
    difference = ImageChops.difference(image.convert("RGB"), reference.convert("RGB").resize(image.size))
    mean = max(ImageStat.Stat(difference).mean)
    color_differences.append(mean)
    if mean > COLOR_TOLERANCE:
        raise ValueError(f"the image differs from Pillow's by {mean:.1f} of 255 on average")


def check_email(job: Job, work: str) -> None:
    payload, result = job["payload"], job["task"]["result"]
    raw = pathlib.Path(work, result["path"]).read_bytes()
    message: typing.Any = email.message_from_bytes(raw, policy=email.policy.default)
    defects = [defect for part in message.walk() for defect in part.defects]
    defects += [defect for part in message.walk() for value in part.values() for defect in value.defects]
    attachment = next(message.iter_attachments())
    content = payload["attachments"][0]
    checks: dict[str, tuple[typing.Any, typing.Any]] = {
        "defects": (defects, []),
        "bytes": (len(raw), result["bytes"]),
        "message id": (message["message-id"], result["message_id"]),
        "to": ([str(a) for a in message["to"].addresses], payload["to"]),
        "subject": (message["subject"], payload["subject"]),
        "text": (message.get_body(("plain",)).get_content().replace("\r\n", "\n"), payload["text"]),
        "html": (message.get_body(("html",)).get_content().replace("\r\n", "\n"), payload["html"]),
        "attachment": (attachment.get_filename(), content["filename"]),
        "content": (attachment.get_payload(decode=True), base64.b64decode(content["content_base64"])),
    }
    for name, (actual, expected) in checks.items():
        if actual != expected:
            raise ValueError(f"{name} is {actual!r}, expected {expected!r}")


def report(
    jobs: list[Job],
    cluster: typing.Any,
    options: argparse.Namespace,
    killed_at: float | None,
    seconds: float,
) -> int:
    """Checks every result, prints a summary, and returns the exit code."""
    relative_errors: list[float] = []
    color_differences: list[float] = []
    problems: list[str] = []
    correct: collections.Counter[str] = collections.Counter()
    for job in jobs:
        try:
            if job["task"]["status"] != "completed":
                raise ValueError(f"{job['task']['status']} {json.dumps(job['task'].get('error'))}")
            if job["type"] == "data":
                check_data(job, relative_errors)
            elif job["type"] == "image":
                check_image(job, options.work, color_differences)
            else:
                check_email(job, options.work)
            correct[job["type"]] += 1
        except Exception as error:  # noqa: BLE001  One bad result must not stop the other checks.
            problems.append(f"{job['name']} ({job['id']}): {type(error).__name__}: {error}")

    tasks = [job["task"] for job in jobs]
    total = collections.Counter(job["type"] for job in jobs)
    outcomes = collections.Counter(task["status"] for task in tasks)
    print(f"\nTasks      {len(jobs)} in {seconds:.1f} s: " + ", ".join(f"{n} {status}" for status, n in outcomes.most_common()))
    print("Accepted   " + ", ".join(f"{n} by {node}" for node, n in sorted(collections.Counter(job["accepted_by"] for job in jobs).items())))
    print(
        "Ran        "
        + ", ".join(f"{n} on {worker}" for worker, n in sorted(collections.Counter(str(task.get("worker")) for task in tasks).items()))
        + f"; {sum(task.get('stolen_by') is not None for task in tasks)} were stolen"
    )
    print(
        f"Retries    {sum((task.get('attempt') or 1) > 1 for task in tasks)} tasks needed more than one attempt, "
        f"{sum(task.get('interruptions') or 0 for task in tasks)} attempts were interrupted, "
        f"{sum(task.get('duplicates_discarded') or 0 for task in tasks)} duplicate results were discarded"
    )
    print(
        f"Requests   {cluster.refused} refused connections, {cluster.no_response} without a response, {cluster.busy} rejected as busy; each was "
        "retried on the next node"
    )
    if killed_at is not None:
        victim = options.nodes[options.kill - 1]
        before = [job for job in jobs if job["accepted_at"] < killed_at]
        orphans = [job for job in before if job["accepted_by"] == victim]
        done = sum(job["task"]["status"] == "completed" for job in orphans)
        print(
            f"Killed     node {options.kill} ({victim}) after {len(before)} tasks were accepted; it had accepted {len(orphans)} of them, of which "
            f"{done} completed"
        )
    if relative_errors:
        print(
            f"Aggregates {correct['data']} of {total['data']} correct: {len(relative_errors)} values compared with numpy "
            f"{numpy.__version__}, largest relative error {max(relative_errors):.1e} (allowed {AGGREGATE_TOLERANCE:.0e})"
        )
    if color_differences:
        print(
            f"Thumbnails {correct['image']} of {total['image']} correct: same sizes as Pillow {PIL.__version__}, largest mean color difference "
            f"{max(color_differences):.2f} of 255 (allowed {COLOR_TOLERANCE})"
        )
    print(f"Emails     {correct['email']} of {total['email']} correct: Python's parser found no defects")
    for problem in problems[:20]:
        print(f"WRONG      {problem}")
    if len(problems) > 20:
        print(f"WRONG      and {len(problems) - 20} more")
    print("All results are correct." if not problems else f"{len(problems)} of {len(jobs)} results are missing or wrong.")
    return 1 if problems else 0
