import Apus
import ApusMutator
import ApusWebServer
import Testing

extension ProcessTests {
    @Suite(.secondTier) struct SwiftCancellation {
        /// With a response cache, `URLSession` on Linux crashes the process if a request is cancelled just as it starts.
        @Test func cancellingRequestsAsTheyStartLeavesTheClientUsable() async throws {
            try await withFakeNode(handler: { _ in Response(status: .noContent) }) { url in
                let client = Client(url)
                var cancelledCount = 0
                for round in 0..<2000 {
                    let request = Task { try await client.call("GET", "/api/task-types") }
                    // Vary the moment of the cancellation, because the race lasts only microseconds.
                    let cancelAt = ContinuousClock.now + .microseconds(round % 400)
                    while ContinuousClock.now < cancelAt { await Task.yield() }
                    request.cancel()
                    do { _ = try await request.value } catch is CancellationError { cancelledCount += 1 }
                }
                #expect(cancelledCount > 0)
                #expect(try await client.call("GET", "/api/task-types").isEmpty)
            }
        }
    }
}
