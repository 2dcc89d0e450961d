import Foundation
import Synchronization

/// The parts of a node's response that the library reads.
struct NodeResponse: Sendable {
    static let keyShardsHeader = "Apus-Key-Shards"

    let status: Int
    let keyShards: String?
    let body: Data
}

/// The progress and the result of one HTTP request, which a `ConnectionPool` reports.
final class Transfer: Sendable {
    /// A node buffers no more than this for all of its responses together.
    private static let maxResponseBytes = 256 << 20

    let result = Promise<Result<NodeResponse, Unavailable>>()
    private let newBytes = Atomic(0), receivedBytes = Atomic(0)

    /// Counts bytes of a body that were sent or received.
    func count(bytes: Int) { newBytes.add(bytes, ordering: .relaxed) }

    /// Adds a part to the response body, or fails the request if the body would become too large.
    func receive(_ part: some DataProtocol, appendingTo body: inout Data) {
        count(bytes: part.count)
        guard receivedBytes.add(part.count, ordering: .relaxed).newValue <= Self.maxResponseBytes else {
            let reason =
                "the response is larger than \(Self.maxResponseBytes >> 20) MiB, so it is not from an Apus node"
            result.fulfill(with: .failure(Unavailable(reason: reason)))
            return
        }
        for region in part.regions { region.withUnsafeBytes { body.append(contentsOf: $0) } }
    }

    /// Returns the bytes that were counted since the last call.
    func takeByteCount() -> Int { newBytes.exchange(0, ordering: .relaxed) }
}

/// When to probe a node that has not responded, and when to give up on it.
///
/// Transferred bytes postpone both, so that a large body gets through a slow network, while a node that stalls or only
/// trickles bytes still times out.
package struct TransferTimes {
    /// Nodes require the same rate of their clients.
    private static let minBytesPerSecond = 16_384.0
    private static let probeInterval = Duration.seconds(2)

    package private(set) var deadline: ContinuousClock.Instant
    /// Nil if the request never probes.
    package private(set) var nextProbe: ContinuousClock.Instant?
    private let timeout: Duration
    private let limit: ContinuousClock.Instant?

    /// - Parameters:
    ///   - probeDelay: The time until the first probe.
    ///   - limit: The latest possible deadline.
    package init(
        start: ContinuousClock.Instant, timeout: Duration, probeDelay: Duration?, limit: ContinuousClock.Instant?
    ) {
        (deadline, nextProbe) = (start + timeout, probeDelay.map { start + $0 })
        (self.timeout, self.limit) = (timeout, limit)
    }

    package mutating func extend(forBytes bytes: Int, at now: ContinuousClock.Instant) {
        let credit = Duration.seconds(Double(bytes) / Self.minBytesPerSecond)
        deadline = max(deadline, min(deadline + credit, now + timeout, limit ?? now + timeout))
        // The request's own small body earns almost no credit, so it does not delay the first probe.
        nextProbe = nextProbe.map { max($0, min($0 + credit, now + Self.probeInterval)) }
    }

    mutating func recordProbe(at now: ContinuousClock.Instant) { nextProbe = now + Self.probeInterval }
}
