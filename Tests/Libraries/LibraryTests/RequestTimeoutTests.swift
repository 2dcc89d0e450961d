import Apus
import Foundation
import Testing

@Suite struct RequestTimeoutTests {
    /// Responds with the time that the request was given.
    private struct TimeoutEcho: ClusterTransport {
        func send(_ request: ClusterRequest, within timeout: Duration) async throws -> Data {
            Data("\(timeout.seconds)".utf8)
        }
    }

    @Test func progressPostponesTheDeadlineOnlyAtTheMinimumRateAndUpToTheLimit() {
        let start = ContinuousClock.now
        func end(bytesPerSecond: Int, limit: Int? = nil) -> Duration {
            var times = TransferTimes(
                start: start, timeout: .seconds(10), probeDelay: nil, limit: limit.map { start + .seconds($0) })
            for second in 1...100 where start + .seconds(second) <= times.deadline {
                times.extend(forBytes: bytesPerSecond, at: start + .seconds(second))
            }
            return times.deadline - start
        }
        #expect(end(bytesPerSecond: 0) == .seconds(10))
        #expect(end(bytesPerSecond: 8192) == .seconds(19.5))
        #expect(end(bytesPerSecond: 1 << 20) == .seconds(110))
        #expect(end(bytesPerSecond: 1 << 20, limit: 30) == .seconds(30))
    }

    @Test func longPollThroughCallGetsItsWaitInAddition() async throws {
        var client = Client(cluster: TimeoutEcho())
        client.timeout = .seconds(30)
        func seconds(_ path: String, _ body: [String: Int]? = nil) async throws -> Double {
            try await RawJSON(validating: client.call("POST", path, body)).decode(Double.self).rounded()
        }
        #expect(try await seconds("/api/tasks") == 10)
        #expect(try await seconds("/api/tasks/1?a=b&wait=45") == 55)
        #expect(try await seconds("/api/leases", ["wait": 20]) == 30)
    }
}
