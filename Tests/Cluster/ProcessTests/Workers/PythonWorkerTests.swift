import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Python workers against a real cluster. They run outside the repository, with only the package.
    @Suite(.secondTier) struct PythonWorkers {
        /// A line of the handlers' log: `begin` or `end`, the task ID, the process ID and the time.
        private struct HandlerEvent {
            let isEnd: Bool
            let task: String
            let process: Int32
            let at: Double

            init?(_ line: Substring) {
                let words = line.split(separator: " ")
                guard words.count == 4, let process = Int32(words[2]), let at = Double(words[3]) else { return nil }
                (isEnd, task, self.process, self.at) = (words[0] == "end", String(words[1]), process, at)
            }
        }

        /// A directory with the worker program, from which tests start worker processes.
        private struct WorkerFixture {
            let supervisor: Supervisor
            let cluster: LocalCluster
            private var log: String { supervisor.directory + "/steps" }

            private static let program = """
                import os, sys, time
                import apus

                log = os.open("steps", os.O_WRONLY | os.O_APPEND | os.O_CREAT)

                def say(what, context):
                    os.write(log, f"{what} {context.id} {os.getpid()} {time.time()}\\n".encode())

                @apus.task("unit")
                def unit(payload, context):
                    say("begin", context)
                    context.sleep(payload)
                    say("end", context)
                    return payload

                @apus.task("rows")
                def rows(count, context):
                    first = context.checkpoint or 0
                    for row in range(first, count):
                        context.progress(row / count, f"row {row}")
                        context.save(row + 1)
                        say("end", context)
                        context.sleep(0.02)
                    return first

                apus.work(*sys.argv[1:], slots=4)
                """

            init(_ cluster: LocalCluster) throws {
                self.cluster = cluster
                supervisor = try Supervisor()
                let client = Manual.project.appending(path: "Sources/Clients/python/apus").path
                try FileManager.default.createSymbolicLink(
                    atPath: supervisor.directory + "/apus", withDestinationPath: client)
                try Self.program.write(toFile: supervisor.directory + "/worker.py", atomically: true, encoding: .utf8)
                try "".write(toFile: log, atomically: true, encoding: .utf8)
            }

            func startWorker() throws -> ProcessIdentity {
                let script = "cd \"$0\" && exec python3 -B worker.py \"$@\""
                let worker = try launchDetached(
                    executable: "/bin/sh", arguments: ["-c", script, supervisor.directory] + cluster.nodes.map(\.url),
                    environment: Binary.environment, logPath: supervisor.directory + "/worker.log")
                try supervisor.adopt(worker)
                return worker
            }

            /// Waits until the cluster accepts the workers' task type, which happens after their first lease request.
            func awaitWorkers() async throws {
                try await cluster.waitUntil("a worker has polled") {
                    let response = try await cluster.nodes[0].send(.post, "/api/tasks", body: Self.taskJSON(0))
                    return response.status == 202
                }
            }

            static func taskJSON(_ seconds: Double) -> String { #"{"task_type": "unit", "payload": \#(seconds)}"# }

            var events: [HandlerEvent] {
                get throws {
                    try String(contentsOfFile: log, encoding: .utf8).split(separator: "\n").compactMap(
                        HandlerEvent.init)
                }
            }
        }

        private func withWorkers(_ body: (WorkerFixture) async throws -> Void) async throws {
            try await LocalCluster.run { cluster in
                let fixture = try WorkerFixture(cluster)
                do {
                    try await body(fixture)
                } catch {
                    print(
                        "-- log of the workers\n"
                            + logExcerpt(of: fixture.supervisor.directory + "/worker.log", lineCount: 30))
                    try await fixture.supervisor.tearDown()
                    throw error
                }
                try await fixture.supervisor.tearDown()
            }
        }

        @Test func noTaskIsLostWhenWorkerAndNodeAreKilled() async throws {
            try await withWorkers { fixture in
                let (first, _) = (try fixture.startWorker(), try fixture.startWorker())
                try await fixture.awaitWorkers()
                let nodes = fixture.cluster.nodes
                let ids = try await nodes[1].submit(Array(repeating: WorkerFixture.taskJSON(0.3), count: 120))
                func areBothRunningTasks() throws -> Bool {
                    let events = try fixture.events
                    // A worker's tasks finish at about the same time, so kill it only after it has started new tasks.
                    return Set(events.map(\.process)).count == 2 && events.count { $0.process == first.pid } > 12
                        && events.last { $0.process == first.pid }?.isEnd == false
                }
                try await fixture.cluster.waitUntil("the worker is suspended while both workers are running tasks") {
                    guard try areBothRunningTasks() else { return false }
                    // A worker that keeps running could finish its tasks between the check and the kill.
                    first.sendSignal(SIGSTOP)
                    try await fixture.cluster.waitUntil("the worker is suspended") { first.state == .stopped }
                    if try areBothRunningTasks() { return true }
                    first.sendSignal(SIGCONT)
                    return false
                }
                first.sendSignal(SIGKILL)
                let killedAt = Date().timeIntervalSince1970
                let interrupted = Set(try fixture.events.filter { $0.process == first.pid && !$0.isEnd }.map(\.task))
                    .subtracting(
                        try fixture.events.filter { $0.process == first.pid && $0.isEnd }.map(\.task))
                // Killing the owner causes a failover, and may force the workers to switch nodes.
                try await nodes[1].kill()
                let tasks = try await fixture.cluster.awaitOutcomes(of: ids, from: [nodes[0], nodes[2]])
                #expect(tasks.allSatisfy { $0.status == "completed" })
                let reruns = try fixture.events.filter {
                    !$0.isEnd && interrupted.contains($0.task) && $0.process != first.pid
                }
                #expect(!interrupted.isEmpty && Set(reruns.map(\.task)) == interrupted)
                let latest = try #require(reruns.map(\.at).max()) - killedAt
                reportMeasurement(
                    "a killed worker's tasks start elsewhere within \(formatDuration(.seconds(latest), decimalPlaces: 2))"
                )
                // Tasks normally restart 5 s after the worker's connection closes. If the worker was connected to the
                // killed node, no node sees the disconnect. The tasks then wait for the 30 s lease to expire, and
                // behind other queued tasks.
                #expect(latest < 35)
                // Only the killed worker's tasks may run twice, including tasks that finished there but were never
                // reported.
                let started = Dictionary(grouping: try fixture.events.filter { !$0.isEnd }, by: \.task)
                #expect(started.allSatisfy { $0.value.count == 1 || $0.value.contains { $0.process == first.pid } })
            }
        }

        /// Installs the library as users do: from a wheel, into a new virtual environment.
        @Test(.enabled(if: Conformance.python != nil, "requires the wheel build tools, which scripts/test installs"))
        func workerRunsFromInstalledWheelAlone() async throws {
            let python = try #require(Conformance.python)
            try await withWorkers { fixture in
                let directory = fixture.supervisor.directory
                let source = Manual.project.appending(path: "Sources/Clients/python").path
                let program = """
                    import sys, threading
                    import apus

                    worker = apus.Worker(*sys.argv[1:])

                    @worker.task("hello")
                    def hello(name):
                        return f"hello {name}"

                    together = threading.Barrier(4)

                    @worker.task("grow")
                    def grow(size):
                        together.wait(30)
                        return "x" * size

                    @worker.task("odd")
                    def odd():
                        raise apus.Failure("too long", type="odd" * 30, retryable=False, retry_after=1e9)

                    def ask():
                        client = apus.Client(*sys.argv[1:])
                        task = None
                        while task is None:
                            try:
                                task = client.submit("hello", "world")
                            except apus.Refused:
                                pass  # The worker has not asked yet, so nobody knows the type.
                        print(client.result(task), flush=True)
                        # One request has no room for them all.
                        large = [client.submit("grow", 5_000_000) for _ in range(4)]
                        print(sum(len(client.result(task)) for task in large), flush=True)
                        try:
                            client.result(client.submit("odd"), timeout=20)
                        except apus.TaskFailed as failed:
                            print(failed.task["error"]["type"], flush=True)
                        worker.stop()

                    assert worker.call("hello", "test") == "hello test"
                    threading.Thread(target=ask).start()
                    worker.run()
                    """
                try program.write(toFile: directory + "/hello.py", atomically: true, encoding: .utf8)
                let script = """
                    cd "$0" && cp -r "$2" source && rm apus
                    "$1" -m pip wheel --quiet --no-deps --no-index --no-build-isolation --wheel-dir wheels ./source
                    python3 -m venv user && user/bin/pip install --quiet --no-index ./wheels/apus-*.whl
                    shift 2 && exec user/bin/python hello.py "$@"
                    """
                let shell = try launchDetached(
                    executable: "/bin/sh",
                    arguments: ["-c", script, directory, python, source] + fixture.cluster.nodes.map(\.url),
                    environment: Binary.environment, logPath: directory + "/wheel.log")
                try fixture.supervisor.adopt(shell)
                let code = try await exitCode(of: shell, within: .seconds(60))
                let output = try String(contentsOfFile: directory + "/wheel.log", encoding: .utf8)
                let odd = String(repeating: "odd", count: 21)
                // The worker's log of the failure appears between the printed lines.
                #expect(code == 0 && output.hasPrefix("hello world\n20000000\n"), "\(output)")
                #expect(output.contains("apus.Failure: too long\n") && output.contains("\n\(odd)\n"), "\(output)")
            }
        }

        @Test func workerIsNotifiedOfCancellationPromptly() async throws {
            try await withWorkers { fixture in
                _ = try fixture.startWorker()
                try await fixture.awaitWorkers()
                let id = try await fixture.cluster.nodes[2].submit(json: WorkerFixture.taskJSON(60)).id
                try await fixture.cluster.waitUntil("the task is running") {
                    try fixture.events.contains { $0.task == id.description }
                }
                let cancelTime = ContinuousClock.now
                _ = try await fixture.cluster.nodes[1].send(.delete, "/api/tasks/\(id)")
                let task = try await fixture.cluster.awaitOutcomes(of: [id]).first
                #expect(task?.status == "cancelled")
                reportMeasurement(
                    "a worker's task ends \(formatDuration(ContinuousClock.now - cancelTime, decimalPlaces: 3)) after it was cancelled"
                )
                #expect(ContinuousClock.now - cancelTime < .seconds(5))
            }
        }

        @Test func secondWorkerResumesFromCheckpointOfKilledWorker() async throws {
            try await withWorkers { fixture in
                let first = try fixture.startWorker()
                try await fixture.awaitWorkers()
                let rows = 300
                let nodes = fixture.cluster.nodes
                let id = try await nodes[1].submit(json: #"{"task_type": "rows", "payload": \#(rows)}"#).id
                try await fixture.cluster.waitUntil("the task reports progress") {
                    let task = try await nodes[2].task(id)
                    return task.progress.map { $0.fraction > 0 && $0.note?.hasPrefix("row ") == true } ?? false
                }
                first.sendSignal(SIGKILL)
                _ = try fixture.startWorker()
                let task = try #require(try await fixture.cluster.awaitOutcomes(of: [id]).first)
                #expect(task.status == "completed" && task.progress == nil && task.checkpoint == nil)
                let started = try #require(Int(task.result?.text ?? ""))
                // The process may have been killed after saving a row but before logging it.
                let done = try fixture.events.count { $0.task == id.description && $0.process == first.pid }
                #expect(started > 0 && (done...done + 1).contains(started), "\(started) after \(done)")
            }
        }

        @Test func workerFinishesRunningTasksOnSIGTERM() async throws {
            try await withWorkers { fixture in
                let worker = try fixture.startWorker()
                try await fixture.awaitWorkers()
                let ids = try await fixture.cluster.nodes[0].submit(
                    Array(repeating: WorkerFixture.taskJSON(0.5), count: 12))
                try await fixture.cluster.waitUntil("the worker is running a task") {
                    try fixture.events.count { !$0.isEnd } > 3
                }
                worker.sendSignal(SIGTERM)
                #expect(try await exitCode(of: worker, within: .seconds(20)) == 0)
                let events = try fixture.events
                #expect(events.count(where: \.isEnd) == events.count { !$0.isEnd })
                _ = try fixture.startWorker()
                let tasks = try await fixture.cluster.awaitOutcomes(of: ids)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.attempt == 1 && $0.interruptions == 0 })
                #expect(try fixture.events.count { !$0.isEnd } == ids.count + 1)
            }
        }
    }
}
