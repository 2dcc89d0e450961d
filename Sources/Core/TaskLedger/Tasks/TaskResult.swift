public import ApusPrimitives

/// The JSON result of a successful attempt.
///
/// A ledger is held in memory, and is written to disk by each replica and again by each snapshot. A large result is
/// therefore *detached*: it is stored as a file on several nodes, and the ledger only lists those nodes. As many nodes
/// store the file as the ledger has replicas. The executor reports such an outcome only when those nodes have the
/// result on disk.
public enum TaskResult: Hashable, Sendable, ExpressibleByArrayLiteral {
    case inline([UInt8])
    case detached(DetachedResult)

    public init(arrayLiteral elements: UInt8...) { self = .inline(elements) }

    /// The result's bytes, or nil if the result is detached.
    public var inline: [UInt8]? {
        if case .inline(let bytes) = self { bytes } else { nil }
    }

    public var detached: DetachedResult? {
        if case .detached(let result) = self { result } else { nil }
    }

    /// The size of the result in bytes, whether inline or detached.
    public var byteCount: Int {
        switch self {
        case .inline(let bytes): bytes.count
        case .detached(let result): Int(result.byteCount)
        }
    }

    /// The approximate bytes that the result uses in a ledger.
    var cost: Int {
        switch self {
        case .inline(let bytes): bytes.count
        case .detached(let result): 16 + 64 * result.holders.count
        }
    }
}

/// A reference to a result that is stored as a file outside the ledger.
public struct DetachedResult: Hashable, Sendable {
    public var byteCount: UInt32
    /// The CRC-32C of the result, used to verify the bytes that a holder returns.
    public var checksum: UInt32
    /// The nodes and disks that store the result. There are at most `Limits.copies`.
    public var holders: [StoreHolder]

    public init(byteCount: UInt32, checksum: UInt32, holders: [StoreHolder]) {
        self.byteCount = byteCount
        self.checksum = checksum
        self.holders = holders
    }
}

/// Identifies a result that is stored as a file outside the ledger. The ID includes the attempt's fencing token,
/// because each attempt may return a different result.
public struct ResultID: Hashable, Comparable, Sendable, CustomStringConvertible {
    public var task: TaskID
    public var token: FencingToken

    public init(task: TaskID, token: FencingToken) {
        self.task = task
        self.token = token
    }

    public static func < (a: ResultID, b: ResultID) -> Bool { (a.task, a.token) < (b.task, b.token) }

    public var description: String { "\(task)-\(token)" }
}

/// A task owner's response about whether a node must keep a result file.
public enum ResultNeed: UInt8, Hashable, Sendable, CaseIterable {
    /// The file is the task's result, or may become its result, and must be kept.
    case needed = 1
    /// The result file is not needed and never will be, so the node may delete it.
    case obsolete = 2
    /// The responding node does not know the task.
    case unknown = 3
}

/// The result of verifying a node's copy of a result file.
public enum CopyState: UInt8, Hashable, Sendable, CaseIterable {
    case intact = 1
    /// The file was corrupt or missing, and the node no longer stores it.
    case lost = 2
    /// The file could not be read, which may be temporary.
    case unreadable = 3
}

extension TaskRecord {
    /// The ID and location of the task's result, if that result is stored as a file outside the ledger. Otherwise nil.
    public var detachedResult: (id: ResultID, result: DetachedResult)? {
        guard let finalToken, let detached = result?.detached else { return nil }
        return (ResultID(task: id, token: finalToken), detached)
    }

    /// Returns whether `holder` must keep the result file of the attempt identified by `token`.
    ///
    /// - Parameter isOutcomeCommitted: Whether the record's outcome, if any, is committed.
    public func resultRetentionNeed(
        forAttempt token: FencingToken, storedBy holder: StoreHolder, isOutcomeCommitted: Bool
    ) -> ResultNeed {
        if let (id, detached) = detachedResult, id.token == token {
            // Only the name counts, because a node that has lost its journal has a new store ID but still has the file.
            return detached.holders.contains { $0.name == holder.name } || !isOutcomeCommitted ? .needed : .obsolete
        }
        // A result is obsolete if it belongs to an earlier run, or if another attempt of the current run already has a
        // committed outcome.
        if token.run < run || status.isFinal && isOutcomeCommitted && token.run == run { return .obsolete }
        return .needed
    }
}
