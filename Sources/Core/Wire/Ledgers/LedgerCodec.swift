public import ApusPrimitives
public import ApusTaskLedger

// Encodes the messages between owners, replicas and executors. Instants are sent as ages, so the nodes' clocks need not
// agree.

extension ByteWriter {
    public mutating func writeAppendRequest(_ value: AppendRequest) {
        writeLedgerID(value.ledger)
        writeVarint(value.term.rawValue)
        writeLogPosition(value.previous)
        writeArray(value.entries) { $0.writeLedgerEntry($1) }
        writeVarint(value.committed)
        writeVarint(value.offerAfter)
        if !value.gaps.isEmpty { writeField(1) { $0.write(value.gaps, as: .ledgerGaps) } }
    }

    public mutating func writeCopyRequest(_ value: CopyRequest) {
        writeLedgerID(value.ledger)
        writeVarint(value.term.rawValue)
        writeVarint(value.number)
        writeBool(value.isFirst)
        writeBool(value.isLast)
        writeLogPosition(value.position)
        writeArray(value.records) { $0.writeTaskRecord($1) }
        writeArray(value.keys) { $0.writeKeyBinding($1) }
        writeVarint(value.committed)
        writeOptional(value.evictedUpTo) { $0.writeTaskID($1) }
        writeField(1, value.evictedCounts, unlessEqualTo: TaskCounts()) { $0.writeTaskCounts($1) }
    }

    public mutating func writeReplicaReply(_ value: ReplicaReply) {
        switch value {
        case .held(let place):
            writeUInt8(1)
            self.writeLogPosition(place)
        case .copying:
            writeUInt8(2)
        case .sealed(let term):
            writeUInt8(3)
            writeVarint(term.rawValue)
        case .mismatch(let last, let tail, let isWhole):
            writeUInt8(4)
            writeLogPosition(last)
            writeArray(tail) { $0.writeLedgerEntry($1) }
            writeBool(isWhole)
        }
    }

    public mutating func writeOfferRequest(_ value: OfferRequest) {
        writeLedgerID(value.ledger)
        writeArray(value.tail) { $0.writeLedgerEntry($1) }
        if let sourceLedger = value.sourceLedger {
            writeField(1, sourceLedger, unlessEqualTo: LedgerID(0)) { $0.writeLedgerID($1) }
        }
    }

    public mutating func writeAttemptID(_ value: AttemptID) {
        writeLedgerID(value.ledger)
        writeTaskID(value.id)
        writeFencingToken(value.token)
    }

    public mutating func writeAssignment(_ value: Assignment) {
        writeAttemptID(value.attempt)
        writeTaskSpec(value.spec)
        writeBool(value.isIsolated)
        writeParentOutcomes(value.parents)
        writeField(1, value.checkpoint, unlessEqualTo: []) { $0.writeByteString($1) }
        writeField(2, value.isSuspect, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(3, value.awaited, unlessEqualTo: []) { $0.writeAwaitedTasks($1) }
        writeField(4, value.isLastAttempt, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(5, value.wasReturnedUnstarted, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(6, value.firstLeasedAt) { $0.writeTimestamp($1) }
        writeField(7, value.returnedLeases, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(8, value.maxRunning) { $0.writeVarint(UInt64($1)) }
        writeEndOfFields()
    }

    public mutating func writeAttemptReport(_ value: AttemptReport) {
        writeAttemptID(value.attempt)
        switch value.outcome {
        case .completed(let result):
            writeUInt8(1)
            writeTaskResult(result)
        case .failed(let failure):
            writeUInt8(2)
            writeTaskFailure(failure)
        case .stopped:
            writeUInt8(3)
        case .released:
            writeUInt8(4)
        case .suspended(let suspension):
            writeUInt8(5)
            self.writeSuspension(suspension)
        }
        writeField(1, value.isUnstarted, unlessEqualTo: false) { $0.writeBool($1) }
        writeEndOfFields()
    }

    public mutating func writeStealRequest(_ value: StealRequest) {
        writeVarint(UInt64(min(max(value.wanted, 0), Limits.stealRequestTasks)))
        writePriority(value.minimumPriority)
    }
}

extension ByteReader {
    /// Reads a primary's request to append entries. The request must be the last value of its message.
    public mutating func readAppendRequest() throws(WireError) -> AppendRequest {
        var request = AppendRequest(
            ledger: try readLedgerID(), term: try readTerm(), previous: try readLogPosition(),
            entries: try readLedgerEntries(),
            committed: try readVarint(), offerAfter: try readVarint())
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            if number == 1 { request.gaps = try reader.read(.ledgerGaps) }
            return number == 1
        }
        return request
    }

    public mutating func readCopyRequest() throws(WireError) -> CopyRequest {
        CopyRequest(
            ledger: try readLedgerID(), term: try readTerm(), number: try readVarint(), isFirst: try readBool(),
            isLast: try readBool(),
            position: try readLogPosition(),
            records: try readTaskRecords(upTo: Limits.readablePartCount, "records"), keys: try readKeyBindings(),
            committed: try readVarint(),
            evictedUpTo: try readOptionalTaskID(),
            evictedCounts: try readTrailingTaskCounts())
    }

    public mutating func readReplicaReply() throws(WireError) -> ReplicaReply {
        switch try readUInt8() {
        case 1: .held(try readLogPosition())
        case 2: .copying
        case 3: .sealed(try readTerm())
        case 4: .mismatch(last: try readLogPosition(), tail: try readLedgerEntries(), isComplete: try readBool())
        default: throw .invalid("reply of a replica")
        }
    }

    /// Reads a replica's request that a primary merge entries that it may lack (`OfferRequest`). The request must be
    /// the last value of its message.
    public mutating func readOfferRequest() throws(WireError) -> OfferRequest {
        var request = OfferRequest(ledger: try readLedgerID(), tail: try readLedgerEntries())
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            request.sourceLedger = try reader.readLedgerID()
            return true
        }
        return request
    }

    mutating func readLedgerEntries() throws(WireError) -> [LedgerEntry] {
        try readArray(upTo: Limits.readablePartCount, "entries") { (reader) throws(WireError) in
            try reader.readLedgerEntry()
        }
    }

    public mutating func readAttemptID() throws(WireError) -> AttemptID {
        AttemptID(ledger: try readLedgerID(), id: try readTaskID(), token: try readBoundedFencingToken())
    }

    public mutating func readAssignment() throws(WireError) -> Assignment {
        let attempt = try readAttemptID()
        var assignment = Assignment(
            ledger: attempt.ledger, id: attempt.id, token: attempt.token,
            spec: try readTaskSpecKeepingDuplicateParents(),
            isIsolated: try readBool(), parents: try readParentOutcomes())
        assignment.spec.dependencies.removeDuplicateParents(andTheirOutcomes: &assignment.parents)
        guard assignment.parents.count == assignment.spec.dependencies.parents.count else {
            throw .invalid("dependency results")
        }
        try readFields { (reader, number) throws(WireError) in
            switch number {
            case 1: assignment.checkpoint = try reader.readCheckpoint()
            case 2: assignment.isSuspect = try reader.readBool()
            case 3: assignment.awaited = try reader.readAwaitedTasks()
            case 4: assignment.isLastAttempt = try reader.readBool()
            case 5: assignment.wasReturnedUnstarted = try reader.readBool()
            case 6: assignment.firstLeasedAt = try reader.readTimestamp()
            case 7: assignment.returnedLeases = try reader.readCounter("returned leases")
            case 8: assignment.maxRunning = try reader.readCounter("running tasks")
            default: return false
            }
            return true
        }
        return assignment
    }

    public mutating func readAttemptReport() throws(WireError) -> AttemptReport {
        var report = AttemptReport(attempt: try readAttemptID(), outcome: try readAttemptOutcome())
        try readFields { reader, number throws(WireError) in
            guard number == 1 else { return false }
            report.isUnstarted = try reader.readBool()
            return true
        }
        return report
    }

    private mutating func readAttemptOutcome() throws(WireError) -> AttemptOutcome {
        switch try readUInt8() {
        case 1: .completed(try readTaskResult())
        case 2: .failed(try readTaskFailure())
        case 3: .stopped
        case 4: .released
        case 5: .suspended(try readSuspension())
        default: throw .invalid("outcome of an attempt")
        }
    }

    public mutating func readStealRequest() throws(WireError) -> StealRequest {
        StealRequest(
            wanted: Int(try readBoundedVarint(upTo: UInt64(Limits.stealRequestTasks), "tasks wanted")),
            minimumPriority: try readPriority())
    }
}

extension Limits {
    /// The maximum number of tasks in one steal request.
    public static let stealRequestTasks = 65_535
}
