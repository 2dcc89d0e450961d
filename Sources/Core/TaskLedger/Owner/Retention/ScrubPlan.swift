public import ApusPrimitives
import DequeModule

/// Chooses which result file of this node's tasks to verify next. Verifying reads the file's copies and compares them
/// with their checksum.
///
/// A result comes first if a reader got a corrupt copy of it, or no copy. Next are the results of a node that has
/// restarted, because its disk may have lost files. All other results are verified once per pass, in ID order.
///
/// The first pass starts soon after the node starts. Each later pass starts one interval after the start of the
/// previous pass, or when that pass ends if it takes longer. The plan is not persisted, so a restarted node starts
/// over.
public struct ScrubPlan: Sendable {
    private let interval: Duration
    private var nextPass: Instant
    private var waiting: Deque<ResultID> = []
    private var suspectResults: Deque<ResultID> = []
    private var unverifiedResults: Deque<ResultID> = []  // Bound: one entry per result.

    /// Whether results from `markUnverified` remain.
    public var hasUnverifiedResults: Bool { !unverifiedResults.isEmpty }

    public init(every interval: Duration, at now: Instant) {
        self.interval = interval
        nextPass = now + interval / 24
    }

    /// Queues a result file for immediate checksum verification. Does nothing if the verification queue is full, as can
    /// happen when a lost disk affects many files at once. The next regular pass verifies the files that were not
    /// queued.
    public mutating func markPossiblyCorrupt(_ id: ResultID) {
        guard suspectResults.count < Limits.suspectResults, !suspectResults.contains(id) else { return }
        suspectResults.append(id)
    }

    /// Queues result files to be verified ahead of the regular pass.
    public mutating func markUnverified(_ ids: [ResultID]) {
        let queued = Set(unverifiedResults)
        unverifiedResults += ids.filter { !queued.contains($0) }
    }

    /// Queues a result file again whose verification has just been attempted.
    public mutating func verifyAgainLater(_ id: ResultID) { unverifiedResults.append(id) }

    /// Returns the next result file to verify, or nil if none is due.
    ///
    /// - Parameter allResults: Returns the IDs of all result files. Called when a verification pass starts.
    public mutating func nextResultToVerify(at now: Instant, among allResults: () -> [ResultID]) -> ResultID? {
        if let id = suspectResults.popFirst() ?? unverifiedResults.popFirst() { return id }
        if waiting.isEmpty, now >= nextPass {
            waiting = Deque(allResults())
            nextPass = now + interval
        }
        return waiting.popFirst()
    }
}

extension Limits {
    public static let suspectResults = 1000
}
