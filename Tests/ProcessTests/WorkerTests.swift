import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Programs of users in Python, which take tasks from a cluster: outside of the checkout, with nothing but the one file.
    @Suite struct Workers {
        /// What a worker's handler did, a line each: `begin` or `end`, task, process, and when.
        private struct Step {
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

        /// A folder with the worker's program, and the processes that run it.
        private struct Shop {
            let supervisor: Supervisor
            let cluster: LocalCluster
            private var log: String { supervisor.folder + "/steps" }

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
                let client = Manual.project.appending(path: "Sources/Clients/python/apus.py").path
                try FileManager.default.copyItem(atPath: client, toPath: supervisor.folder + "/apus.py")
                try Self.program.write(toFile: supervisor.folder + "/worker.py", atomically: true, encoding: .utf8)
                try "".write(toFile: log, atomically: true, encoding: .utf8)
            }

            func start() throws -> ProcessIdentity {
                let script = "cd \"$0\" && exec python3 -B worker.py \"$@\""
                let worker = try launchDetached(
                    "/bin/sh", ["-c", script, supervisor.folder] + cluster.nodes.map(\.url),
                    environment: Binary.environment, log: supervisor.folder + "/worker.log")
                try supervisor.adopt(worker)
                return worker
            }

            /// The cluster knows their type once one of them has asked for tasks.
            func awaitWorkers() async throws {
                try await cluster.await("a worker has asked") {
                    let answer = try await cluster.nodes[0].send(.post, "/api/tasks", body: Self.task(0))
                    return answer.status == 202
                }
            }

            static func task(_ seconds: Double) -> String { #"{"task_type": "unit", "payload": \#(seconds)}"# }

            var steps: [Step] {
                get throws {
                    try String(contentsOfFile: log, encoding: .utf8).split(separator: "\n").compactMap(Step.init)
                }
            }
        }

        private func withWorkers(_ body: (Shop) async throws -> Void) async throws {
            try await LocalCluster.run { cluster in
                let shop = try Shop(cluster)
                do {
                    try await body(shop)
                } catch {
                    print("-- log of the workers\n" + logExcerpt(of: shop.supervisor.folder + "/worker.log", 30))
                    try await shop.supervisor.end()
                    throw error
                }
                try await shop.supervisor.end()
            }
        }

        @Test func aKilledWorkerAndAKilledNodeLoseNothing() async throws {
            try await withWorkers { shop in
                let (first, _) = (try shop.start(), try shop.start())
                try await shop.awaitWorkers()
                let nodes = shop.cluster.nodes
                let ids = try await nodes[1].submit(Array(repeating: Shop.task(0.3), count: 120))
                try await shop.cluster.await("both are at work") {
                    let steps = try shop.steps
                    // Its tasks end together: it is killed after it has begun others.
                    return Set(steps.map(\.process)).count == 2 && steps.count { $0.process == first.pid } > 12
                        && steps.last { $0.process == first.pid }?.isEnd == false
                }
                first.signal(SIGKILL)
                let killedAt = Date().timeIntervalSince1970
                let cut = Set(try shop.steps.filter { $0.process == first.pid && !$0.isEnd }.map(\.task)).subtracting(
                    try shop.steps.filter { $0.process == first.pid && $0.isEnd }.map(\.task))
                // Its tasks have another owner soon, and the workers may have to find another node.
                try await nodes[1].kill()
                let tasks = try await shop.cluster.outcomes(of: ids, from: [nodes[0], nodes[2]])
                #expect(tasks.allSatisfy { $0.status == "completed" })
                let again = try shop.steps.filter { !$0.isEnd && cut.contains($0.task) && $0.process != first.pid }
                #expect(!cut.isEmpty && Set(again.map(\.task)) == cut)
                let latest = try #require(again.map(\.at).max()) - killedAt
                measured(
                    "what a killed worker had begins elsewhere after \(formatDuration(.seconds(latest), digits: 2)) at most"
                )
                // 5 s after its connection was closed, as a rule. If the killed node was the one that it asked, nobody noticed:
                // then it is when its lease of 30 s is over, and there are others to run first.
                #expect(latest < 35)
                // What was never at the killed worker runs once. That may have ended there, and nobody was told.
                let begun = Dictionary(grouping: try shop.steps.filter { !$0.isEnd }, by: \.task)
                #expect(begun.allSatisfy { $0.value.count == 1 || $0.value.contains { $0.process == first.pid } })
            }
        }

        /// As users get it: installed from a wheel, in an environment of its own.
        @Test(.enabled(if: Conformance.python != nil, "scripts/test installs what wheels are built with"))
        func itsWheelIsAllThatAWorkerNeeds() async throws {
            let python = try #require(Conformance.python)
            try await withWorkers { shop in
                let folder = shop.supervisor.folder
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
                try program.write(toFile: folder + "/hello.py", atomically: true, encoding: .utf8)
                let script = """
                    cd "$0" && cp -r "$2" source && rm apus.py
                    "$1" -m pip wheel --quiet --no-deps --no-index --no-build-isolation --wheel-dir wheels ./source
                    python3 -m venv user && user/bin/pip install --quiet --no-index ./wheels/apus-*.whl
                    shift 2 && exec user/bin/python hello.py "$@"
                    """
                let shell = try launchDetached(
                    "/bin/sh", ["-c", script, folder, python, source] + shop.cluster.nodes.map(\.url),
                    environment: Binary.environment, log: folder + "/wheel.log")
                try shop.supervisor.adopt(shell)
                let code = try await exitCode(of: shell, within: .seconds(60))
                let output = try String(contentsOfFile: folder + "/wheel.log", encoding: .utf8)
                let odd = String(repeating: "odd", count: 21)
                // The worker's log of the failure stands between them.
                #expect(code == 0 && output.hasPrefix("hello world\n20000000\n"), "\(output)")
                #expect(output.contains("apus.Failure: too long\n") && output.contains("\n\(odd)\n"), "\(output)")
            }
        }

        @Test func aCancelledTaskIsToldToItsWorkerAtOnce() async throws {
            try await withWorkers { shop in
                _ = try shop.start()
                try await shop.awaitWorkers()
                let id = try await shop.cluster.nodes[2].accept(Shop.task(60)).id
                try await shop.cluster.await("it runs") { try shop.steps.contains { $0.task == id.description } }
                let polled = ContinuousClock.now
                _ = try await shop.cluster.nodes[1].send(.delete, "/api/tasks/\(id)")
                let task = try await shop.cluster.outcomes(of: [id]).first
                #expect(task?.status == "cancelled")
                measured(
                    "a worker's task ends \(formatDuration(ContinuousClock.now - polled, digits: 3)) after it was cancelled"
                )
                #expect(ContinuousClock.now - polled < .seconds(5))
            }
        }

        @Test func anotherWorkerGoesOnWhereTheFirstOneWasKilled() async throws {
            try await withWorkers { shop in
                let first = try shop.start()
                try await shop.awaitWorkers()
                let rows = 300
                let nodes = shop.cluster.nodes
                let id = try await nodes[1].accept(#"{"task_type": "rows", "payload": \#(rows)}"#).id
                try await shop.cluster.await("it says how far it is") {
                    let task = try await nodes[2].task(id)
                    return task.progress.map { $0.fraction > 0 && $0.note?.hasPrefix("row ") == true } ?? false
                }
                first.signal(SIGKILL)
                _ = try shop.start()
                let task = try #require(try await shop.cluster.outcomes(of: [id]).first)
                #expect(task.status == "completed" && task.progress == nil && task.checkpoint == nil)
                let begun = try #require(Int(task.result?.text ?? ""))
                // A row may have been saved, and its process killed before it could say so.
                let done = try shop.steps.count { $0.task == id.description && $0.process == first.pid }
                #expect(begun > 0 && (done...done + 1).contains(begun), "\(begun) after \(done)")
            }
        }

        @Test func aWorkerThatIsToldToStopFinishesWhatItHas() async throws {
            try await withWorkers { shop in
                let worker = try shop.start()
                try await shop.awaitWorkers()
                let ids = try await shop.cluster.nodes[0].submit(Array(repeating: Shop.task(0.5), count: 12))
                try await shop.cluster.await("it is at work") { try shop.steps.count { !$0.isEnd } > 3 }
                worker.signal(SIGTERM)
                #expect(try await exitCode(of: worker, within: .seconds(20)) == 0)
                let steps = try shop.steps
                #expect(steps.count(where: \.isEnd) == steps.count { !$0.isEnd })
                _ = try shop.start()
                let tasks = try await shop.cluster.outcomes(of: ids)
                #expect(tasks.allSatisfy { $0.status == "completed" && $0.attempt == 1 && $0.interruptions == 0 })
                #expect(try shop.steps.count { !$0.isEnd } == ids.count + 1)
            }
        }
    }
}
