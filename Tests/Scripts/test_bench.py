"""`scripts/bench` imports benchmarks by name, which the type checker cannot follow."""

import inspect
import pathlib
import runpy

SCRIPTS = pathlib.Path(__file__).resolve().parents[2] / "scripts"


def test_every_benchmark_has_a_run_function(monkeypatch):
    monkeypatch.syspath_prepend(SCRIPTS)
    bench = runpy.run_path(str(SCRIPTS / "bench"))
    for names, parameters in ((bench["SHARED_CLUSTER_BENCHMARKS"], ["cluster"]), (bench["STANDALONE_BENCHMARKS"], [])):
        for name in names:
            assert list(inspect.signature(bench["import_benchmark"](name).run).parameters) == parameters, name
