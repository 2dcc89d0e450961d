import ApusPrimitives
public import ApusTaskLedger

// Entries of ledgers. The tags of events are never given to another meaning: journals keep them.

extension ByteWriter {
    public mutating func place(_ value: Place) {
        varint(value.term.rawValue)
        varint(value.sequence)
    }

    public mutating func ledgerEntry(_ value: LedgerEntry) {
        place(value.place)
        ledgerEvent(value.event)
        // These are fields of the entry, which earlier versions skip.
        switch value.event {
        case .workflowEnded(_, _, _, _, let steps): field(1, steps, unless: 0) { $0.varint(UInt64($1)) }
        case .started(_, _, _, let silence): field(2, silence) { $0.varint(UInt64($1)) }
        case .retried(_, _, _, _, let timing):
            field(3, timing, unless: RunTiming()) { writer, timing in
                writer.optional(timing.due) { $0.instant($1) }
                writer.optional(timing.expires) { $0.instant($1) }
                writer.optional(timing.expiry) { $0.varint($1) }
            }
        default: break
        }
        endFields()
    }

    public mutating func ledgerEvent(_ value: LedgerEvent) {
        uint8(value.tag)
        if case .accepted(let acceptance) = value { return self.acceptance(acceptance) }
        if case .restored(let record) = value { return taskRecord(record) }
        if case .acceptedTogether(let all) = value { return array(all) { $0.acceptance($1) } }
        if case .bound(let bindings) = value { return array(bindings) { $0.keyBinding($1) } }
        guard let task = value.task else { preconditionFailure("an event of no task") }
        taskID(task)
        switch value {
        case .accepted, .restored, .acceptedTogether, .bound, .duplicateDiscarded, .forgotten:
            break
        case .calledBack(_, let acceptance):
            self.acceptance(acceptance)
        case .workflowFailing(_, let step, let at):
            taskID(step)
            timestamp(at)
        case .workflowEnded(_, let status, let failure, let at, _):
            uint8(status.rawValue)
            optional(failure) { $0.taskFailure($1) }
            timestamp(at)
        case .leased(_, let lease):
            self.lease(lease)
        case .started(_, let token, let at, _):
            self.token(token)
            timestamp(at)
        case .completed(_, let token, let result, let executor, let at):
            self.token(token)
            taskResult(result)
            nodeName(executor)
            timestamp(at)
        case .failed(_, let token, let failure, let executor, let at):
            self.token(token)
            taskFailure(failure)
            optional(executor) { $0.nodeName($1) }
            timestamp(at)
        case .rescheduled(_, let token, let failure, let due, let at):
            self.token(token)
            taskFailure(failure)
            instant(due)
            timestamp(at)
        case .interrupted(_, let token, let isBlamed, let at):
            self.token(token)
            bool(isBlamed)
            timestamp(at)
        case .saved(_, let token, let checkpoint):
            self.token(token)
            byteString(checkpoint)
        case .amended(_, let change):
            amendment(change)
        case .suspended(_, let token, let suspension, let due, let at):
            self.token(token)
            self.suspension(suspension)
            instant(due)
            timestamp(at)
        case .cancelRequested(_, let at), .cancelled(_, let at), .expired(_, let at), .released(_, let at):
            timestamp(at)
        case .changed(_, let priority, let due, let at):
            self.priority(priority)
            optional(due) { $0.instant($1) }
            timestamp(at)
        case .retried(_, let run, let enqueuedAt, let at, _):
            varint(UInt64(run))
            instant(enqueuedAt)
            timestamp(at)
        case .resultMoved(_, let token, let holders):
            self.token(token)
            array(holders) { $0.storeHolder($1) }
        case .dependencyEnded(_, let parent, let outcome, let at):
            taskID(parent)
            parentOutcome(outcome)
            timestamp(at)
        }
    }
}

extension ByteReader {
    /// A term above which there can be others.
    mutating func term() throws(WireError) -> Term { Term(try number(upTo: Limits.placeNumber, "term")) }

    public mutating func place() throws(WireError) -> Place {
        Place(term: try term(), sequence: try number(upTo: Limits.placeNumber, "sequence number"))
    }

    public mutating func ledgerEntry() throws(WireError) -> LedgerEntry {
        var entry = LedgerEntry(place: try place(), event: try ledgerEvent())
        try fields { reader, number throws(WireError) in
            switch (number, entry.event) {
            case (1, .workflowEnded(let id, let status, let failure, let at, _)):
                entry.event = .workflowEnded(id, status, failure, at: at, steps: try reader.counter("steps"))
            case (2, .started(let id, let token, let at, _)):
                entry.event = .started(id, token, at: at, silence: try reader.varint32("duration of a lease"))
            case (3, .retried(let id, let run, let enqueuedAt, let at, _)):
                let timing = RunTiming(
                    due: try reader.optionalInstant(), expires: try reader.optionalInstant(),
                    expiry: try reader.optional { reader throws(WireError) in try reader.period("expiry") })
                entry.event = .retried(id, run: run, enqueuedAt: enqueuedAt, at: at, timing: timing)
            default: return false
            }
            return true
        }
        return entry
    }

    public mutating func ledgerEvent() throws(WireError) -> LedgerEvent {
        switch try uint8() {
        case 1: .accepted(try acceptance())
        case 2: .leased(try taskID(), try lease())
        case 3: .started(try taskID(), try attemptToken(), at: try timestamp())
        case 4:
            .completed(
                try taskID(), try attemptToken(), result: try taskResult(),
                by: try nodeName(), at: try timestamp())
        case 5:
            .failed(
                try taskID(), try attemptToken(), try taskFailure(),
                by: try optional { (reader) throws(WireError) in try reader.nodeName() }, at: try timestamp())
        case 6:
            .rescheduled(
                try taskID(), try attemptToken(), try taskFailure(), due: try instant(), at: try timestamp())
        case 7: .interrupted(try taskID(), try attemptToken(), isBlamed: try bool(), at: try timestamp())
        case 8: .cancelRequested(try taskID(), at: try timestamp())
        case 9: .cancelled(try taskID(), at: try timestamp())
        case 10: .expired(try taskID(), at: try timestamp())
        case 11: .duplicateDiscarded(try taskID())
        case 12: .forgotten(try taskID())
        case 13: .changed(try taskID(), try priority(), due: try optionalInstant(), at: try timestamp())
        case 14: .retried(try taskID(), run: try counter("run"), enqueuedAt: try instant(), at: try timestamp())
        case 21:
            .dependencyEnded(try taskID(), try taskID(), try parentOutcome(), at: try timestamp())
        case 22: .acceptedTogether(try acceptedTogether())
        case 23: .workflowFailing(try taskID(), by: try taskID(), at: try timestamp())
        case 24:
            .workflowEnded(
                try taskID(), try finalStatus(),
                try optional { (reader) throws(WireError) in try reader.taskFailure() }, at: try timestamp())
        case 40: .restored(try taskRecord())
        case 15: .bound(try keyBindings())
        case 25: .resultMoved(try taskID(), try attemptToken(), to: try resultHolders())
        case 27: .saved(try taskID(), try attemptToken(), try checkpoint())
        case 26: .calledBack(try taskID(), try acceptance())
        case 28: .amended(try taskID(), try amendment())
        case 29:
            .suspended(try taskID(), try attemptToken(), try suspension(), due: try instant(), at: try timestamp())
        case 30: .released(try taskID(), at: try timestamp())
        // It cannot be skipped: what follows it would mean something else. So no version writes a new kind before all
        // members of the cluster can read it.
        default: throw .invalid("kind of ledger event")
        }
    }
}

extension LedgerEvent {
    /// Never given to another meaning.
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
        case .forgotten: 12
        case .changed: 13
        case .retried: 14
        case .dependencyEnded: 21
        case .acceptedTogether: 22
        case .workflowFailing: 23
        case .workflowEnded: 24
        case .resultMoved: 25
        case .restored: 40
        case .bound: 15
        case .calledBack: 26
        case .saved: 27
        case .amended: 28
        case .suspended: 29
        case .released: 30
        }
    }
}

extension Limits {
    /// Terms and sequence numbers that a peer may speak of: the next one never overflows.
    static let placeNumber: UInt64 = 1 << 62
}
