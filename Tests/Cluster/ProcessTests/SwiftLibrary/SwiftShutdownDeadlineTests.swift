import Apus
import ApusMutator
import ApusPrimitives
import ApusWebServer
import Foundation
import HTTPTypes
import Synchronization
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    @Suite(.secondTier) struct SwiftShutdownDeadline {
        struct Quick: TaskParameters { static let taskType = "quick" }

        private enum Event { case taskGranted, outcomeReported, workerStopped }

        private final class EventLog: Sendable {
            private let events = Mutex<Set<Event>>([])

            /// Returns false if the event was recorded before.
            @discardableResult
            func record(_ event: Event) -> Bool { events.withLock { $0.insert(event).inserted } }

            func wait(for event: Event) async throws {
                let hasHappened = try await pollUntil(within: .seconds(30), every: .milliseconds(20)) {
                    events.withLock { $0.contains(event) }
                }
                try #require(hasHappened, "timed out waiting for \(event)")
            }
        }

        private static let grant = """
            {"leases": [{"lease": "1", "task": {"id": "1", "task_type": "quick", "queue": "default", "attempt": 1,
              "token": "1", "timeout": 60, "metadata": {}, "parents": [], "payload": {}}}], "stop": []}
            """
        private static let unconfirmed = """
            {"leases": [], "stop": [], "outcomes": [{"lease": "1", "error": {"detail": "the owner is unreachable"}}]}
            """

        /// A node responds like this while it cannot reach the task's owner.
        @Test func workerStopsAlthoughItsOutcomeIsNeverConfirmed() async throws {
            let events = EventLog()
            var handlers = Handlers()
            handlers.add(Quick.self) { _, _ in }
            try await withFakeNode { request in
                if request.head.path == "/api/leases/outcomes" { events.record(.outcomeReported) }
                let isFirst = events.record(.taskGranted)
                // A real node would hold a lease request. The reports get their response at once.
                if request.head.path == "/api/leases" {
                    await Task.sleepUntilElapsedOrCancelled(for: .milliseconds(20))
                }
                return Response(status: .ok, body: Array((isFirst ? Self.grant : Self.unconfirmed).utf8))
            } _: { url in
                var worker = Worker(url, handlers: handlers)
                worker.shutdownTimeout = .milliseconds(100)
                let running = Task { [worker] in
                    try await worker.run()
                    events.record(.workerStopped)
                }
                defer { running.cancel() }
                try await events.wait(for: .outcomeReported)
                running.cancel()
                try await events.wait(for: .workerStopped)
            }
        }
    }
}
