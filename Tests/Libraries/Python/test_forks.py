"""Using the library in programs that fork: pre-fork web servers, `multiprocessing`, and handlers that start processes."""

import signal

import pytest

pytestmark = [pytest.mark.second_tier, pytest.mark.python_versions]

#: Each process submits built-in `echo` tasks and checks that it receives its own results.
SUBMIT = """
    import ctypes, multiprocessing, os, sys, threading, time
    import apus

    url, how, processes, count = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
    client = apus.Client(url)
    assert client.result(client.submit("echo", "before")) == "before"

    def work(number):
        wrong = 0
        tasks = {}
        for turn in range(count):
            mine = [number, turn]
            tasks[client.submit("echo", mine)] = mine
            if len(tasks) == 10 or turn == count - 1:
                wrong += sum(client.result(task) != mine for task, mine in tasks.items())
                tasks = {}
        return wrong

    # Servers written in C fork without running Python's fork hooks.
    raw_fork = ctypes.PyDLL(None).fork if how == "fork in C" else os.fork

    def fork(number):
        child = raw_fork()
        if not child:
            os._exit(1 if work(number) else 0)
        return child

    begin = time.monotonic()
    if how.startswith("fork"):
        codes = [os.waitpid(child, 0)[1] for child in [fork(number) for number in range(processes)]]
    elif how == "multiprocessing":
        with multiprocessing.get_context("fork").Pool(processes) as pool:
            codes = pool.map(work, range(processes))
    elif how == "threads":
        # Other threads have requests in flight at each fork.
        is_done, found = threading.Event(), []
        def submit_in_loop(number):
            while not is_done.is_set():
                found.append(client.result(client.submit("echo", number)) != number)
        threads = [threading.Thread(target=submit_in_loop, args=[-number]) for number in range(1, 5)]
        for thread in threads: thread.start()
        codes = [os.waitpid(child, 0)[1] for child in [fork(number) for number in range(processes)]]
        is_done.set()
        for thread in threads: thread.join()
        codes.append(sum(found))
    assert client.result(client.submit("echo", "after")) == "after"
    print(f"{processes * count} results in {time.monotonic() - begin:.1f} s, wrong: {codes}")
    sys.exit(any(codes))
"""


@pytest.mark.parametrize("how", ["fork", "fork in C", "multiprocessing", "threads"])
def test_each_process_gets_its_own_results(run, how):
    program = run(SUBMIT, how, "8", "50")
    assert program.wait_for_exit(120) == 0, program.output
    print(program.output)


def test_library_exceptions_can_be_passed_between_processes(run):
    """`multiprocessing` hangs if the parent cannot unpickle an exception."""
    program = run("""
        import multiprocessing, sys
        import apus

        client = apus.Client(sys.argv[1])

        def trigger(how):
            if how == "failed": client.result(client.submit("fail", {"message": "no"}, max_retries=0))
            if how == "refused": client.submit("echo", priority=99)
            if how == "no JSON": client.submit("echo", {1})
            if how == "unavailable": apus.Client("http://127.0.0.1:1", timeout=0).task("1")
            raise apus.Failure("later", type="busy", retry_after=5)

        with multiprocessing.get_context("fork").Pool(1) as pool:
            for how, kind in [("failed", apus.TaskFailed), ("refused", apus.Refused), ("no JSON", apus.Refused),
                              ("unavailable", apus.Unavailable), ("", apus.Failure)]:
                try:
                    pool.apply(trigger, [how])
                except kind as error:
                    print(how, error, vars(error))
        """)
    assert program.wait_for_exit(30) == 0 and len(program.output.splitlines()) == 5, program.output


def test_a_forked_child_inherits_no_client_sockets(run, node):
    """A socket left open in the child would also keep the node from noticing that the parent has exited."""
    program = run("""
        import contextlib, os, sys, threading
        import apus

        client = apus.Client(sys.argv[1])
        delayed = client.submit("echo", delay=600)

        def wait_for_result():
            with contextlib.suppress(apus.TaskFailed):
                client.result(delayed)

        def sockets():
            found = []
            for entry in os.listdir("/proc/self/fd"):
                try: found.append(os.readlink(f"/proc/self/fd/{entry}"))
                except OSError: pass
            return [name for name in found if name.startswith("socket:")]

        # This thread has a connection in use during the fork, and the main thread leaves an idle one.
        waiting = threading.Thread(target=wait_for_result)
        waiting.start()
        while len(sockets()) < 2:
            client.task(delayed)
        child = os.fork()
        if not child:
            print("sockets of the child:", len(sockets()))
            os._exit(0)
        os.waitpid(child, 0)
        client.cancel(delayed)
        waiting.join()
        print("the parent has", len(sockets()))
        """)
    assert program.wait_for_exit() == 0 and "sockets of the child: 0" in program.output, program.output


def test_workers_that_share_a_name_get_distinct_ids(run, node):
    """With the same id they would be one worker to the cluster, and each poll would release the other's leases."""
    source = """
        import os, sys, time
        import apus

        log = os.open("../begun", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        worker = apus.Worker(sys.argv[1], name="shop", slots=2)

        @worker.task("once")
        def once(payload, context):
            os.write(log, f"{payload}\\n".encode())
            time.sleep(0.3)
            return os.getpid()

        if sys.argv[2:] == ["fork"]: os.fork()
        assert worker.name == "shop"
        worker.run()
        """
    programs = [run(source, "fork"), run(source)]
    start_log = programs[0].directory.parent / "begun"
    assert programs[1].directory.parent == start_log.parent
    start_log.write_text("")
    ids = [node.submit("once", number) for number in range(60)]
    tasks = [node.wait_for_task(id) for id in ids]
    assert len({task["result"] for task in tasks}) == 3, "all three processes have worked"
    assert sorted(map(int, start_log.read_text().split())) == list(range(60)), "each task started once"
    assert len({task["worker"] for task in tasks}) == 3 and all(task["worker"].startswith("shop-") for task in tasks)


def test_a_name_of_maximum_length_is_truncated_to_fit_its_suffix(run, node):
    program = run("""
        import sys
        import apus

        worker = apus.Worker(sys.argv[1], name="a" * 63)
        worker.task("long-name")(lambda: 1)
        worker.run()
        """)
    task = node.wait_for_task(node.submit("long-name"))
    assert task["result"] == 1 and len(task["worker"]) == 63 and task["worker"].startswith("a" * 50), program.output


#: A worker whose handlers start their own processes.
POOL = """
    import multiprocessing, os, signal, subprocess, sys, time
    import apus

    worker = apus.Worker(sys.argv[1], slots=2)

    def square(number):
        return number * number

    def sleep():
        time.sleep(600)

    @worker.task("pool")
    def pool(number):
        with multiprocessing.get_context("fork").Pool(2) as pool:
            return pool.map(square, [number, number + 1])

    @worker.task("terminate")
    def terminate():
        process = multiprocessing.get_context("fork").Process(target=sleep)
        process.start()
        process.terminate()
        process.join()
        # `start` in the other slot's thread may have reaped the process, and not yet stored its exit code.
        while process.exitcode is None:
            time.sleep(0.01)
        return process.exitcode

    @worker.task("forget")
    def forget(payload, context):
        # Without `os._exit` in the child, both processes return from the handler.
        context.progress(0.1)
        child = os.fork()
        if not child:
            return "of the child"
        return [os.waitpid(child, 0)[1], "of the parent"]

    @worker.task("leave")
    def leave(code):
        child = os.fork()
        if not child:
            sys.exit(code)
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

    worker.run()
    print("it has ended")
    """


def test_handlers_can_start_their_own_processes(run, node):
    program = run(POOL)
    ids = [node.submit("pool", number) for number in range(12)] + [node.submit("terminate") for _ in range(12)]
    tasks = [node.wait_for_task(id) for id in ids]
    assert [task["result"] for task in tasks[:12]] == [[number * number, (number + 1) ** 2] for number in range(12)], program.output
    assert [task["result"] for task in tasks[12:]] == [-signal.SIGTERM] * 12, program.output
    assert {task["attempt"] for task in tasks} == {1}, "no attempt was interrupted"
    assert node.wait_for_task(node.submit("forget"))["result"] == [0, "of the parent"]
    assert node.wait_for_task(node.submit("leave", 7))["result"] == 7
    program.process.send_signal(signal.SIGTERM)
    assert program.wait_for_exit() == 0 and program.output.count("it has ended") == 1, program.output
