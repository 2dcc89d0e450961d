import Apus
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    /// What a worker in Swift tells of failures that no node would take as they are, and what a client asks for by itself.
    @Suite struct SwiftFailures {
        struct Odd: TaskParameters {
            static let taskType = "odd-in-swift"
            static let options = TaskOptions(maxRetries: 1)
            struct Output: Codable { var prices: [Double] }
            enum Kind: String, Codable { case longRest, negativeRest, longText, notANumber }
            var kind: Kind
        }

        /// Keeps what it is asked.
        private final class Recorder: ClusterTransport {
            let bodies = Mutex<[Data]>([])
            let answer: String

            init(answer: String = #"{"id": "1"}"#) { self.answer = answer }

            func sendOnce(
                _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration
            ) async throws -> Data {
                bodies.withLock { $0.append(body ?? Data()) }
                return Data(answer.utf8)
            }

            func sendWithRetry(
                _ method: String, _ path: String, _ body: Data?, headers: [String: String], within limit: Duration,
                wait: Duration
            ) async throws -> Data {
                try await sendOnce(method, path, body, headers: headers, within: limit)
            }
        }

        @Test func aKeyOfTheLibraryIsKeptForTenMinutes() async throws {
            struct Submission: Decodable {
                var idempotency_key: String
                var idempotency_window: Double?
            }
            let recorder = Recorder()
            let client = Client(cluster: recorder)
            for options in [
                TaskOptions(), TaskOptions(idempotencyWindow: 5), TaskOptions(idempotencyKey: "mine"),
                TaskOptions(idempotencyKey: "mine", idempotencyWindow: 7),
            ] {
                try await client.submit(Odd(kind: .longText), options: options)
            }
            let sent = try recorder.bodies.withLock { $0 }.map { try JSONDecoder().decode(Submission.self, from: $0) }
            #expect(sent.map(\.idempotency_window) == [600, 5, nil, 7])
            #expect(sent[0].idempotency_key != sent[1].idempotency_key && sent[2].idempotency_key == "mine")
        }

        /// It reads as null, which a handler may have returned.
        @Test func aResultThatIsLostIsNoNull() async throws {
            struct Perhaps: TaskParameters {
                static let taskType = "perhaps"
                typealias Output = Int?
            }
            func result(_ error: String) async throws -> Int? {
                let answer = #"{"status": "completed", "result": null, "error": \#(error)}"#
                return try await Client(cluster: Recorder(answer: answer)).task(Perhaps.self, id: "1").result()
            }
            #expect(try await result("null") == nil)
            #expect(try await result(#"{"type": "timeout", "message": "an earlier attempt"}"#) == nil)
            let error = await #expect(throws: TaskFailed.self) {
                _ = try await result(#"{"type": "result_lost", "message": "its disks are gone"}"#)
            }
            #expect(error?.status == "completed" && error?.failure?.type == "result_lost")
        }

        struct Stay: TaskParameters { static let taskType = "stay" }

        @Test func aWorkerEndsInTimeThoughNoNodeAnswers() async throws {
            try await LocalCluster.run { cluster in
                let hasBegun = Mutex(false)
                var handlers = Handlers()
                handlers.add(Stay.self) { _, _ in
                    hasBegun.withLock { $0 = true }
                    try await Task.sleep(for: .seconds(600))
                }
                var worker = Worker(cluster.nodes[0].url, handlers: handlers)
                worker.stopTime = .milliseconds(500)
                let running = Task { [worker] in try await worker.run() }
                let client = Client(cluster.nodes[1].url)
                try await cluster.await("it runs") {
                    do { try await client.submit(Stay()) } catch is Refused { return false }
                    return true
                }
                try await cluster.await("it runs") { hasBegun.withLock { $0 } }
                try cluster.nodes[0].signal(SIGSTOP)
                let begin = ContinuousClock.now
                running.cancel()
                let result = await running.result
                let took = ContinuousClock.now - begin
                try cluster.nodes[0].signal(SIGCONT)
                try result.get()
                #expect(took > .milliseconds(400) && took < .seconds(6))
            }
        }

        @Test func aFailureIsNeverMadeFinalByItsForm() async throws {
            struct State: Decodable {
                struct Failure: Decodable {
                    var type: String
                    var message: String
                }
                var status: String
                var attempt: Int
                var error: Failure?
            }
            try await LocalCluster.run { cluster in
                var handlers = Handlers()
                handlers.add(Odd.self) { task, _ in
                    switch task.kind {
                    case .longRest: throw RetryAfter(.seconds(200_000), "in three days")
                    case .negativeRest: throw RetryAfter(.seconds(-1), "before now")
                    case .longText:
                        throw RetryAfter(.zero, "the cause " + String(repeating: "é", count: 9 << 20) + "the end")
                    case .notANumber: return Odd.Output(prices: [1, .nan])
                    }
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers)
                let running = Task { try await worker.run() }
                let client = Client(cluster.nodes[1].url)
                for (kind, end, attempts, type, text) in [
                    (Odd.Kind.longRest, "scheduled", 1, "retry_after", "in three days"),
                    (.negativeRest, "failed", 2, "retry_after", "before now"),
                    (.longText, "failed", 2, "retry_after", "the end"),
                    (
                        .notANumber, "failed", 1, "result_not_json",
                        "result.prices[1] is nan, which cannot be encoded as JSON"
                    ),
                ] {
                    var handle: TaskHandle<Odd>?
                    try await cluster.await("the type is known") {
                        do { handle = try await client.submit(Odd(kind: kind)) } catch is Refused { return false }
                        return true
                    }
                    let id = try #require(handle).id
                    var state: State?
                    try await cluster.await("\(kind) is told") {
                        let answer = try await client.call("GET", "/api/tasks/\(id)")
                        state = try JSONDecoder().decode(State.self, from: answer)
                        return state?.status == end && state?.error != nil
                    }
                    #expect(state?.attempt == attempts && state?.error?.type == type, "\(kind)")
                    #expect(state?.error?.message.hasSuffix(text) == true, "\(kind)")
                    if kind == .longText { #expect(state?.error?.message.hasPrefix("the cause é") == true) }
                }
                running.cancel()
                try await running.value
            }
        }
    }
}
