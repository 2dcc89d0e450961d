import Apus
import ApusMutator
import Foundation
import Synchronization
import Testing

extension ProcessTests {
    /// How a Swift worker reports failures that a node would reject unmodified, and the defaults that the client adds
    /// to requests.
    @Suite(.secondTier) struct SwiftFailures {
        struct Misbehave: TaskParameters {
            static let taskType = "odd-in-swift"
            static let options = TaskOptions(maxRetries: 1)
            struct Output: Codable { var prices: [Double] }
            enum Kind: String, Codable {
                case longDelay, negativeDelay, longText, notANumber
            }
            var kind: Kind
        }

        /// Records each request body, and returns a fixed response.
        private final class RecordingTransport: ClusterTransport {
            let bodies = Mutex<[Data]>([])
            let response: String

            init(response: String = #"{"id": "1"}"#) { self.response = response }

            func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
                bodies.withLock { $0.append(request.body ?? Data()) }
                return Data(response.utf8)
            }
        }

        @Test func generatedIdempotencyKeyHasTenMinuteWindow() async throws {
            struct Submission: Decodable {
                var idempotency_key: String
                var idempotency_window: Double?
            }
            let recorder = RecordingTransport()
            let client = Client(cluster: recorder)
            for options in [
                TaskOptions(), TaskOptions(idempotencyWindow: 5), TaskOptions(idempotencyKey: "mine"),
                TaskOptions(idempotencyKey: "mine", idempotencyWindow: 7),
            ] {
                try await client.submit(Misbehave(kind: .longText), options: options)
            }
            let sent = try recorder.bodies.withLock { $0 }.map { try JSONDecoder().decode(Submission.self, from: $0) }
            #expect(sent.map(\.idempotency_window) == [600, 5, nil, 7])
            #expect(sent[0].idempotency_key != sent[1].idempotency_key && sent[2].idempotency_key == "mine")
        }

        /// The API returns a lost result as null, which is also a valid handler result.
        @Test func lostResultThrowsInsteadOfDecodingAsNil() async throws {
            struct OptionalResult: TaskParameters {
                static let taskType = "perhaps"
                typealias Output = Int?
            }
            func result(_ error: String) async throws -> Int? {
                let response = #"{"status": "completed", "result": null, "error": \#(error)}"#
                return try await Client(cluster: RecordingTransport(response: response)).task(
                    OptionalResult.self, id: "1"
                ).result()
            }
            #expect(try await result("null") == nil)
            #expect(try await result(#"{"type": "timeout", "message": "an earlier attempt"}"#) == nil)
            let error = await #expect(throws: TaskFailed.self) {
                _ = try await result(#"{"type": "result_lost", "message": "its disks are gone"}"#)
            }
            #expect(error?.status == "completed" && error?.failure?.type == "result_lost")
        }

        struct LongRunning: TaskParameters { static let taskType = "stay" }

        @Test func workerShutsDownOnTimeWhenNodeIsUnresponsive() async throws {
            try await LocalCluster.run { cluster in
                let hasStarted = Mutex(false)
                var handlers = Handlers()
                handlers.add(LongRunning.self) { _, _ in
                    hasStarted.withLock { $0 = true }
                    try await Task.sleep(for: .seconds(600))
                }
                var worker = Worker(cluster.nodes[0].url, handlers: handlers)
                worker.stopTime = .milliseconds(500)
                let running = Task { [worker] in try await worker.run() }
                let client = Client(cluster.nodes[1].url)
                try await cluster.waitUntil("the task is running") {
                    do { try await client.submit(LongRunning()) } catch is Refused { return false }
                    return true
                }
                try await cluster.waitUntil("the task is running") { hasStarted.withLock { $0 } }
                try cluster.nodes[0].signal(SIGSTOP)
                let startTime = ContinuousClock.now
                running.cancel()
                let result = await running.result
                let elapsed = ContinuousClock.now - startTime
                try cluster.nodes[0].signal(SIGCONT)
                try result.get()
                #expect(elapsed > .milliseconds(400) && elapsed < .seconds(6))
            }
        }

        @Test func outOfRangeDelayOrOversizedMessageKeepsFailureRetryable() async throws {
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
                handlers.add(Misbehave.self) { task, _ in
                    switch task.kind {
                    case .longDelay: throw RetryAfter(.seconds(200_000), "in three days")
                    case .negativeDelay: throw RetryAfter(.seconds(-1), "before now")
                    case .longText:
                        throw RetryAfter(.zero, "the cause " + String(repeating: "é", count: 9 << 20) + "the end")
                    case .notANumber: return Misbehave.Output(prices: [1, .nan])
                    }
                }
                let worker = Worker(cluster.nodes[0].url, handlers: handlers)
                let running = Task { try await worker.run() }
                let client = Client(cluster.nodes[1].url)
                for (kind, expectedStatus, attempts, type, text) in [
                    (Misbehave.Kind.longDelay, "scheduled", 1, "retry_after", "in three days"),
                    (.negativeDelay, "failed", 2, "retry_after", "before now"),
                    (.longText, "failed", 2, "retry_after", "the end"),
                    (
                        .notANumber, "failed", 1, "result_not_json",
                        "result.prices[1] is nan, which cannot be encoded as JSON"
                    ),
                ] {
                    var handle: TaskHandle<Misbehave>?
                    try await cluster.waitUntil("the type is known") {
                        do { handle = try await client.submit(Misbehave(kind: kind)) } catch is Refused { return false }
                        return true
                    }
                    let id = try #require(handle).id
                    var state: State?
                    try await cluster.waitUntil("\(kind) is reported") {
                        let response = try await client.call("GET", "/api/tasks/\(id)")
                        state = try JSONDecoder().decode(State.self, from: response)
                        return state?.status == expectedStatus && state?.error != nil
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
