import Apus
import ApusMutator
import ApusWebServer
import Foundation
import Synchronization
import Testing

extension TaskHandle {
    /// Like a timeout of zero, which gives the node only 2 seconds to respond. A busy machine may need longer.
    func resultIfFinished() async throws -> Parameters.Output {
        for _ in 0..<10 {
            do { return try await result(timeout: .zero) } catch is Unavailable {}
        }
        return try await result(timeout: .zero)
    }
}

extension ProcessTests {
    /// The Swift client with nodes that hold requests. No test measures time: a held request is never answered.
    @Suite(.secondTier, .timeLimit(.minutes(3))) struct SwiftDeadlines {
        struct Job: TaskParameters {
            static let taskType = "job"
            typealias Output = Int
        }

        private final class Holder: Sendable {
            let state = Mutex((isReleased: false, heldCount: 0, probeCount: 0))

            /// Holds the request until the condition is true or the test ends.
            func hold(until condition: () -> Bool = { false }) async {
                state.withLock { $0.heldCount += 1 }
                while !condition(), !state.withLock({ $0.isReleased }), !Task.isCancelled {
                    try? await Task.sleep(for: .milliseconds(100))
                }
                state.withLock { $0.heldCount -= 1 }
            }

            func release() { state.withLock { $0.isReleased = true } }
        }

        private static func json(_ text: String) -> Response { Response(status: .ok, body: Array(text.utf8)) }

        private func withFrozenNode(_ body: (String) async throws -> Void) async throws {
            let holder = Holder()
            try await withFakeNode { _ in
                await holder.hold()
                return Response(status: .serviceUnavailable)
            } _: { url in
                defer { holder.release() }
                try await body(url)
            }
        }

        /// Without the liveness probe, the first node would get 10 seconds.
        @Test func submissionLeavesAFrozenNodeBeforeItsTryHasTimedOut() async throws {
            try await withFrozenNode { frozen in
                try await withFakeNode(handler: { _ in Self.json(#"{"id": "1"}"#) }) { healthy in
                    try await withThrowingTaskGroup { group in
                        // Each client starts with a random node.
                        for _ in 0..<12 {
                            var client = Client(frozen, healthy)
                            client.timeout = .seconds(9.9)
                            group.addTask { [client] in try await client.submit(Job()).id }
                        }
                        for try await id in group { #expect(id == "1") }
                    }
                }
            }
        }

        @Test func submissionStaysWithANodeThatAnswersProbes() async throws {
            let holder = Holder()
            try await withFakeNode { request in
                if request.head.target == "/livez" {
                    holder.state.withLock { $0.probeCount += 1 }
                } else {
                    // Only a client that probes twice during one request gets a response.
                    let needed = holder.state.withLock { $0.probeCount } + 2
                    await holder.hold { holder.state.withLock { $0.probeCount } >= needed }
                }
                return Self.json(#"{"id": "1"}"#)
            } _: { url in
                defer { holder.release() }
                let task = try await Client(url, url).submit(Job())
                #expect(task.id == "1")
            }
        }

        @Test func everyWaitEndsAtItsOwnTimeout() async throws {
            try await withFrozenNode { url in
                var client = Client(url)
                client.timeout = .seconds(3600)
                await #expect(throws: Unavailable.self) {
                    try await client.task(Job.self, id: "1").result(timeout: .seconds(0.1))
                }
                await #expect(throws: Unavailable.self) {
                    try await client.workflow(id: "1").wait(timeout: .seconds(0.1))
                }
                client.timeout = .seconds(0.2)
                let error = await #expect(throws: Unavailable.self) { try await client.submit(Job()) }
                #expect(error?.reason.hasPrefix("\(url): no response within") == true)
            }
        }

        @Test func waitingCallsDelayNeitherSubmissionsNorEachOther() async throws {
            let holder = Holder()
            try await withFakeNode { request in
                let target = request.head.target
                guard target.hasPrefix("/api/tasks/waiting") else {
                    return Self.json(#"{"id": "1", "status": "completed", "result": 7}"#)
                }
                if !target.hasSuffix("wait=0.0") { await holder.hold() }
                return Self.json(#"{"status": "pending"}"#)
            } _: { url in
                defer { holder.release() }
                let client = Client(url)
                try await withThrowingTaskGroup { group in
                    defer { group.cancelAll() }
                    for _ in 0..<100 {
                        group.addTask { try await client.task(Job.self, id: "waiting").result(timeout: .seconds(600)) }
                    }
                    while holder.state.withLock({ $0.heldCount }) < 64 { try await Task.sleep(for: .milliseconds(20)) }
                    var impatient = client
                    // A long poll that gets no response is abandoned after 15 seconds.
                    impatient.timeout = .seconds(10)
                    #expect(try await impatient.submit(Job()).result(timeout: .seconds(8)) == 7)
                }
            }
        }
    }
}
