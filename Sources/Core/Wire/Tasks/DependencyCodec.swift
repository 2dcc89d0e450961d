public import ApusPrimitives
public import ApusTaskLedger

// Encodes task dependencies, which take about 17 bytes per parent.

/// The response to a query about a parent task (a task that other tasks depend on). The node that owns the parent sends
/// this response to the node that holds the dependent tasks.
public enum ParentReply: Hashable, Sendable {
    case ended(ParentOutcome)
    /// The parent has no committed outcome yet. The owner notifies the requester when the parent finishes.
    case unfinished
    /// The responding node did not find the parent task in any of its ledgers.
    case unknown
}

/// A notification that a parent task has finished, sent to a node that queried the parent earlier.
public struct ParentUpdate: Hashable, Sendable {
    public var parent: TaskID
    public var outcome: ParentOutcome

    public init(parent: TaskID, outcome: ParentOutcome) {
        self.parent = parent
        self.outcome = outcome
    }
}

extension ByteWriter {
    mutating func writeDependencies(_ value: TaskDependencies) {
        writeArray(value.parents) { $0.writeTaskID($1) }
        guard !value.parents.isEmpty else { return }
        writeUInt8(value.onFailure.rawValue)
        writeOptional(value.needed) { $0.writeVarint(UInt64($1)) }
    }

    public mutating func writeParentOutcome(_ value: ParentOutcome) {
        writeUInt8(value.end.rawValue)
        writeOptional(value.result) { $0.writeByteString($1) }
        writeVarint(UInt64(value.resultBytes))
        writeOptional(value.failure) { $0.writeTaskFailure($1) }
    }

    mutating func writeParentOutcomes(_ values: [ParentOutcome?]) {
        writeArray(values) { $0.writeOptional($1) { $0.writeParentOutcome($1) } }
    }

    public mutating func writeParentReply(_ value: ParentReply) {
        switch value {
        case .ended(let outcome):
            writeUInt8(1)
            writeParentOutcome(outcome)
        case .unfinished: writeUInt8(2)
        case .unknown: writeUInt8(3)
        }
    }

    public mutating func writeParentUpdate(_ value: ParentUpdate) {
        writeTaskID(value.parent)
        writeParentOutcome(value.outcome)
    }
}

extension ByteReader {
    mutating func readDependencies() throws(WireError) -> TaskDependencies {
        let parents = try readTaskIDs(upTo: Limits.dependencies, "dependencies")
        guard !parents.isEmpty else { return .none }
        guard let policy = TaskDependencies.FailurePolicy(rawValue: try readUInt8()) else {
            throw .invalid("policy of dependencies")
        }
        return TaskDependencies(
            parents: parents, onFailure: policy,
            needed: try readOptional { reader throws(WireError) in
                UInt16(try reader.readBoundedVarint(upTo: UInt64(Limits.dependencies), "needed dependencies"))
            })
    }

    public mutating func readParentOutcome() throws(WireError) -> ParentOutcome {
        guard let end = ParentOutcome.End(rawValue: try readUInt8()) else { throw .invalid("dependency status") }
        return ParentOutcome(
            end: end,
            result: try readOptionalByteString(upTo: Limits.parentResultBytes, "result of a parent"),
            resultBytes: try readVarint32("bytes of a parent's result"),
            failure: try readOptionalTaskFailure())
    }

    mutating func readOptionalParentOutcome() throws(WireError) -> ParentOutcome? {
        try readBool() ? try readParentOutcome() : nil
    }

    mutating func readParentOutcomes() throws(WireError) -> [ParentOutcome?] {
        try readArray(upTo: Limits.dependencies, "dependency results") { reader throws(WireError) in
            try reader.readOptionalParentOutcome()
        }
    }

    public mutating func readParentReply() throws(WireError) -> ParentReply {
        switch try readUInt8() {
        case 1: .ended(try readParentOutcome())
        case 2: .unfinished
        case 3: .unknown
        default: throw .invalid("dependency reply")
        }
    }

    public mutating func readParentUpdate() throws(WireError) -> ParentUpdate {
        ParentUpdate(parent: try readTaskID(), outcome: try readParentOutcome())
    }
}
