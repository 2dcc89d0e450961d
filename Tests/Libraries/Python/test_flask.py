"""`apus.flask.init_app` gives every attempt its own application context, for each kind of function and both workers."""

import asyncio
import contextlib

import apus.flask
import apus.testing
import pytest
from harness import until
from test_process_worker import start_worker  # noqa: F401

with contextlib.suppress(ModuleNotFoundError):
    import flask
    from flask_sqlalchemy import SQLAlchemy

pytestmark = pytest.mark.second_tier

TASKS = """
    import asyncio, os, sys
    import apus.flask, flask, flask_sqlalchemy, sqlalchemy

    app = flask.Flask("shop")
    app.config["SQLALCHEMY_DATABASE_URI"] = f"sqlite:///{os.getcwd()}/shop.db"
    db = flask_sqlalchemy.SQLAlchemy(app)
    apus.flask.init_app(app)

    @app.teardown_appcontext
    def report(error):
        os.write(1, f"teardown of {flask.g.name}: {type(error).__name__}.\\n".encode())

    def begin(name):
        assert "name" not in flask.g and not db.session().in_transaction(), "state of another attempt"
        flask.g.name = name
        db.session.execute(sqlalchemy.text("SELECT 1"))

    def end():
        if flask.g.name.endswith("fails"):
            raise KeyError
        return f"{flask.current_app.name} {flask.g.name}"

    @apus.task
    def flask_plain(name: str) -> str:
        begin(name)
        return end()

    @apus.task(runs="thread")
    def flask_thread(name: str) -> str:
        begin(name)
        return end()

    @apus.task
    async def flask_async(name: str) -> str:
        begin(name)
        # Lets other attempts run on the same loop.
        await asyncio.sleep(0.05)
        return end()

    @apus.task(chunk=1)
    def flask_chunk(names: list[str]) -> list[str]:
        begin(names[0])
        return [end()]

    @apus.task(chunk=1)
    async def flask_async_chunk(names: list[str]) -> list[str]:
        begin(names[0])
        await asyncio.sleep(0.05)
        return [end()]

    if __name__ == "__main__":
        os.environ["APUS_URL"] = sys.argv[1]
        apus.work(slots=2)
    """


@pytest.mark.parametrize("worker_kind", ["processes", "threads"])
def test_each_attempt_has_its_own_context(node, run, start_worker, worker_kind):  # noqa: F811
    worker = start_worker(TASKS, "--slots", "1") if worker_kind == "processes" else run(TASKS)
    ids = {}
    for kind in ("plain", "thread", "async", "chunk", "async_chunk"):
        for name in (f"{kind} fails", f"{kind} 1", f"{kind} 2"):
            ids[name] = node.submit(f"flask_{kind}", name if "chunk" in kind else {"name": name}, max_retries=0)
    for name, id in ids.items():
        task, fails = node.wait_for_task(id), name.endswith("fails")
        assert (task["status"], task.get("result")) == (("failed", None) if fails else ("completed", f"shop {name}")), task
        line = f"teardown of {name}: {'KeyError' if fails else 'NoneType'}."
        until(lambda line=line: line in worker.output, line)


def test_an_application_factory_can_be_called_again(tmp_path):
    db, teardowns = SQLAlchemy(), []
    registry = apus.Registry()

    @registry.task
    def application_name() -> str:
        return flask.current_app.name

    def create_app(name):
        app = flask.Flask(name, instance_path=f"{tmp_path}")
        app.config["SQLALCHEMY_DATABASE_URI"] = f"sqlite:///{tmp_path}/shop.db"
        db.init_app(app)
        apus.flask.init_app(app, registry)
        app.teardown_appcontext(lambda _: teardowns.append(name))
        return app

    create_app("first")
    with apus.testing.Cluster(registry) as cluster:
        with create_app("second").app_context():
            apus.create_outbox(db.session)
            application_name.submit_in(db.session)
            db.session.commit()
        assert apus.Relay(f"sqlite:///{tmp_path}/shop.db").drain() == 0
        cluster.run()
        assert [task["result"] for task in cluster.tasks] == ["second"]
    assert teardowns == ["second", "second"]
    with pytest.raises(TypeError, match="app must be a Flask application, got function"):
        apus.flask.init_app(create_app, registry)


def test_concurrent_steps_do_not_share_a_session():
    app, worker = flask.Flask("shop"), apus.Worker("http://127.0.0.1:1")
    app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite://"
    db, sessions = SQLAlchemy(app), []
    apus.flask.init_app(app, worker)

    @worker.task
    async def both() -> None:
        await asyncio.gather(*(apus.astep(name, lambda: sessions.append(db.session())) for name in "ab"))

    worker.call("both", {})
    assert len(sessions) == 2 and sessions[0] is not sessions[1]
