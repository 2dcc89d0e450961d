public import ApusPrimitives
public import ApusTaskLedger

// Encodes ledger entries. Journals store the event tags, so a tag must never get a new meaning.

extension ByteWriter {
    public mutating func writeLogPosition(_ value: LogPosition) {
        writeVarint(value.term.rawValue)
        writeVarint(value.sequence)
    }

    public mutating func writeLedgerEntry(_ value: LedgerEntry) {
        writeLogPosition(value.position)
        writeLedgerEvent(value.event)
        // Write the event properties that later releases added as numbered fields after the event, so that earlier
        // releases can skip them.
        switch value.event {
        case .workflowEnded(_, _, _, _, let steps):
            writeField(1, steps, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        case .started(_, _, _, let silence): writeField(2, silence) { $0.writeVarint(UInt64($1)) }
        case .retried(_, _, _, _, let timing):
            writeField(3, timing, unlessEqualTo: RunTiming()) { writer, timing in
                writer.writeOptional(timing.due) { $0.writeInstant($1) }
                writer.writeOptional(timing.expires) { $0.writeInstant($1) }
                writer.writeOptional(timing.expiry) { $0.writeVarint($1) }
            }
        case .interrupted(_, _, _, _, let isReturned):
            writeField(4, isReturned, unlessEqualTo: false) { $0.writeBool($1) }
        case .checkpointSaved(_, _, _, let sequence): writeField(5, sequence, unlessEqualTo: 0) { $0.writeVarint($1) }
        case .logsAttached(_, _, let logs): writeField(6, logs) { $0.writeByteString($1) }
        case .keysRemoved(let shard): writeField(7, shard) { $0.writeVarint(UInt64($1.rawValue)) }
        default: break
        }
        writeEndOfFields()
    }

    public mutating func writeLedgerEvent(_ value: LedgerEvent) {
        writeUInt8(value.tag)
        if case .accepted(let acceptance) = value { return self.writeAcceptance(acceptance) }
        if case .restored(let record) = value { return writeTaskRecord(record) }
        if case .acceptedTogether(let all) = value { return writeArray(all) { $0.writeAcceptance($1) } }
        if case .keysBound(let bindings) = value { return writeArray(bindings) { $0.writeKeyBinding($1) } }
        if case .keysRemoved = value { return writeArray([KeyBinding]()) { $0.writeKeyBinding($1) } }
        guard let task = value.task else { preconditionFailure("an event of no task") }
        writeTaskID(task)
        switch value {
        case .accepted, .restored, .acceptedTogether, .keysBound, .keysRemoved, .duplicateDiscarded, .evicted:
            break
        case .callbackCreated(_, let acceptance):
            self.writeAcceptance(acceptance)
        case .workflowFailing(_, let step, let at):
            writeTaskID(step)
            writeTimestamp(at)
        case .workflowEnded(_, let status, let failure, let at, _):
            writeUInt8(status.rawValue)
            writeOptional(failure) { $0.writeTaskFailure($1) }
            writeTimestamp(at)
        case .leased(_, let lease):
            self.writeLease(lease)
        case .started(_, let token, let at, _):
            self.writeFencingToken(token)
            writeTimestamp(at)
        case .completed(_, let token, let result, let executor, let at):
            self.writeFencingToken(token)
            writeTaskResult(result)
            writeNodeName(executor)
            writeTimestamp(at)
        case .failed(_, let token, let failure, let executor, let at):
            self.writeFencingToken(token)
            writeTaskFailure(failure)
            writeOptional(executor) { $0.writeNodeName($1) }
            writeTimestamp(at)
        case .rescheduled(_, let token, let failure, let due, let at):
            self.writeFencingToken(token)
            writeTaskFailure(failure)
            writeInstant(due)
            writeTimestamp(at)
        case .interrupted(_, let token, let isBlamed, let at, _):
            self.writeFencingToken(token)
            writeBool(isBlamed)
            writeTimestamp(at)
        case .checkpointSaved(_, let token, let checkpoint, _):
            self.writeFencingToken(token)
            writeByteString(checkpoint)
        case .logsAttached(_, let token, _):
            self.writeFencingToken(token)
            writeByteString([])
        case .leaseDeadlineChanged(_, let token, let deadline):
            self.writeFencingToken(token)
            writeInstant(deadline)
        case .amended(_, let change):
            writeAmendment(change)
        case .suspended(_, let token, let suspension, let due, let at):
            self.writeFencingToken(token)
            self.writeSuspension(suspension)
            writeInstant(due)
            writeTimestamp(at)
        case .cancelRequested(_, let at), .cancelled(_, let at), .expired(_, let at), .released(_, let at):
            writeTimestamp(at)
        case .changed(_, let priority, let due, let at):
            self.writePriority(priority)
            writeOptional(due) { $0.writeInstant($1) }
            writeTimestamp(at)
        case .retried(_, let run, let enqueuedAt, let at, _):
            writeVarint(UInt64(run))
            writeInstant(enqueuedAt)
            writeTimestamp(at)
        case .resultMoved(_, let token, let holders):
            self.writeFencingToken(token)
            writeArray(holders) { $0.writeStoreHolder($1) }
        case .dependencyEnded(_, let parent, let outcome, let at):
            writeTaskID(parent)
            writeParentOutcome(outcome)
            writeTimestamp(at)
        }
    }
}

extension ByteReader {
    /// Reads a ledger term. Throws if the term is so high that incrementing it could overflow.
    mutating func readTerm() throws(WireError) -> Term {
        Term(try readBoundedVarint(upTo: Limits.logPositionNumber, "term"))
    }

    public mutating func readLogPosition() throws(WireError) -> LogPosition {
        LogPosition(
            term: try readTerm(), sequence: try readBoundedVarint(upTo: Limits.logPositionNumber, "sequence number"))
    }

    public mutating func readLedgerEntry() throws(WireError) -> LedgerEntry {
        var entry = LedgerEntry(position: try readLogPosition(), event: try readLedgerEvent())
        try readFields { reader, number throws(WireError) in
            switch (number, entry.event) {
            case (1, .workflowEnded(let id, let status, let failure, let at, _)):
                entry.event = .workflowEnded(id, status, failure, at: at, steps: try reader.readCounter("steps"))
            case (2, .started(let id, let token, let at, _)):
                entry.event = .started(
                    id, token, at: at, workerLeaseMilliseconds: try reader.readVarint32("duration of a lease"))
            case (3, .retried(let id, let run, let enqueuedAt, let at, _)):
                let timing = RunTiming(
                    due: try reader.readOptionalInstant(), expires: try reader.readOptionalInstant(),
                    expiry: try reader.readOptionalPeriodMilliseconds("expiry"))
                entry.event = .retried(id, run: run, enqueuedAt: enqueuedAt, at: at, timing: timing)
            case (4, .interrupted(let id, let token, let isBlamed, let at, _)):
                entry.event = .interrupted(id, token, isBlamed: isBlamed, at: at, isReturned: try reader.readBool())
            case (5, .checkpointSaved(let id, let token, let checkpoint, _)):
                entry.event = .checkpointSaved(id, token, checkpoint, sequence: try reader.readVarint())
            case (6, .checkpointSaved(let id, let token, _, _)):
                entry.event = .logsAttached(id, token, try reader.readAttemptLogs())
            case (7, .keysBound):
                let shard = try reader.readBoundedVarint(upTo: UInt64(Limits.keyShards - 1), "key shard")
                entry.event = .keysRemoved(KeyShard(rawValue: Int(shard)))
            default: return false
            }
            return true
        }
        return entry
    }

    public mutating func readLedgerEvent() throws(WireError) -> LedgerEvent {
        switch try readUInt8() {
        case 1: .accepted(try readAcceptance())
        case 2: .leased(try readTaskID(), try readLease())
        case 3: .started(try readTaskID(), try readBoundedFencingToken(), at: try readTimestamp())
        case 4:
            .completed(
                try readTaskID(), try readBoundedFencingToken(), result: try readTaskResult(),
                by: try readNodeName(), at: try readTimestamp())
        case 5:
            .failed(
                try readTaskID(), try readBoundedFencingToken(), try readTaskFailure(),
                by: try readOptionalNodeName(),
                at: try readTimestamp())
        case 6:
            .rescheduled(
                try readTaskID(), try readBoundedFencingToken(), try readTaskFailure(), due: try readInstant(),
                at: try readTimestamp())
        case 7:
            .interrupted(
                try readTaskID(), try readBoundedFencingToken(), isBlamed: try readBool(), at: try readTimestamp())
        case 8: .cancelRequested(try readTaskID(), at: try readTimestamp())
        case 9: .cancelled(try readTaskID(), at: try readTimestamp())
        case 10: .expired(try readTaskID(), at: try readTimestamp())
        case 11: .duplicateDiscarded(try readTaskID())
        case 12: .evicted(try readTaskID())
        case 13: .changed(try readTaskID(), try readPriority(), due: try readOptionalInstant(), at: try readTimestamp())
        case 14:
            .retried(
                try readTaskID(), run: try readCounter("run"), enqueuedAt: try readInstant(), at: try readTimestamp())
        case 21:
            .dependencyEnded(try readTaskID(), try readTaskID(), try readParentOutcome(), at: try readTimestamp())
        case 22: .acceptedTogether(try readWorkflowAcceptances())
        case 23: .workflowFailing(try readTaskID(), by: try readTaskID(), at: try readTimestamp())
        case 24:
            .workflowEnded(
                try readTaskID(), try readFinalStatus(),
                try readOptionalTaskFailure(), at: try readTimestamp()
            )
        case 40: .restored(try readTaskRecord())
        case 15: .keysBound(try readKeyBindings())
        case 25: .resultMoved(try readTaskID(), try readBoundedFencingToken(), to: try readResultHolders())
        case 27: .checkpointSaved(try readTaskID(), try readBoundedFencingToken(), try readCheckpoint())
        case 26: .callbackCreated(try readTaskID(), try readAcceptance())
        case 28: .amended(try readTaskID(), try readAmendment())
        case 29:
            .suspended(
                try readTaskID(), try readBoundedFencingToken(), try readSuspension(), due: try readInstant(),
                at: try readTimestamp())
        case 30: .released(try readTaskID(), at: try readTimestamp())
        case 31: .leaseDeadlineChanged(try readTaskID(), try readBoundedFencingToken(), deadline: try readInstant())
        // An unknown event cannot be skipped, because later entries depend on it. A release therefore writes a new kind
        // of event only when all members can read it.
        default: throw .invalid("kind of ledger event")
        }
    }
}

extension LedgerEvent {
    /// The event's wire tag. A tag must never get a new meaning.
    fileprivate var tag: UInt8 {
        switch self {
        case .accepted: 1
        case .leased: 2
        case .started: 3
        case .completed: 4
        case .failed: 5
        case .rescheduled: 6
        case .interrupted: 7
        case .cancelRequested: 8
        case .cancelled: 9
        case .expired: 10
        case .duplicateDiscarded: 11
        case .evicted: 12
        case .changed: 13
        case .retried: 14
        case .dependencyEnded: 21
        case .acceptedTogether: 22
        case .workflowFailing: 23
        case .workflowEnded: 24
        case .resultMoved: 25
        case .restored: 40
        // Earlier releases read `keysRemoved` as an empty list of keys.
        case .keysBound, .keysRemoved: 15
        case .callbackCreated: 26
        // Earlier releases read `logsAttached` as a checkpoint of an attempt that has ended, which they ignore.
        case .checkpointSaved, .logsAttached: 27
        case .amended: 28
        case .suspended: 29
        case .released: 30
        case .leaseDeadlineChanged: 31
        }
    }
}

extension Limits {
    /// The highest term or sequence number that decoders accept, so that incrementing it never overflows.
    static let logPositionNumber: UInt64 = 1 << 62
}
