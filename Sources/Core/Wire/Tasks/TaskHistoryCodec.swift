public import ApusPrimitives
public import ApusTaskLedger

// Encodes a task's history: the events that happened before the current attempt. Each history entry takes about 30
// bytes, plus the size of its error.

extension ByteWriter {
    public mutating func writeTaskHistory(_ value: TaskHistory) {
        writeArray(value.entries) { $0.writeHistoryEntry($1) }
        writeVarint(UInt64(value.truncatedCount))
    }

    private mutating func writeHistoryEntry(_ value: TaskHistory.Entry) {
        switch value.kind {
        case .attemptFailed(let failure):
            writeUInt8(1)
            writeTaskFailure(failure)
        case .interrupted(let isBlamed):
            writeUInt8(2)
            writeBool(isBlamed)
        case .ended(let status, let failure):
            writeUInt8(3)
            writeUInt8(status.rawValue)
            writeOptional(failure) { $0.writeTaskFailure($1) }
        case .retried:
            writeUInt8(4)
        case .changed(let priority, from: let before):
            writeUInt8(5)
            self.writePriority(priority)
            self.writePriority(before)
        case .cancelRequested:
            writeUInt8(6)
        case .released:
            writeUInt8(7)
        case .suspended(let isBlocked):
            writeUInt8(8)
            writeBool(isBlocked)
        }
        writeTimestamp(value.at)
        writeVarint(UInt64(value.run))
        writeOptional(value.token) { $0.writeFencingToken($1) }
        writeOptional(value.node) { $0.writeNodeName($1) }
        writeOptional(value.leasedAt) { $0.writeTimestamp($1) }
        writeOptional(value.startedAt) { $0.writeTimestamp($1) }
        writeOptional(value.due) { $0.writeInstant($1) }
        writeField(1, value.returnedLeases, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeEndOfFields()
    }
}

extension ByteReader {
    public mutating func readTaskHistory() throws(WireError) -> TaskHistory {
        TaskHistory(
            entries: try readArray(upTo: Limits.historyEntries, "history") { reader throws(WireError) in
                try reader.readHistoryEntry()
            }, truncatedCount: try readCounter("dropped history steps"))
    }

    private mutating func readHistoryEntry() throws(WireError) -> TaskHistory.Entry {
        let kind: TaskHistory.Entry.Kind
        switch try readUInt8() {
        case 1: kind = .attemptFailed(try readTaskFailure())
        case 2: kind = .interrupted(isBlamed: try readBool())
        case 3:
            guard let status = TaskStatus(rawValue: try readUInt8()), status.isFinal else {
                throw .invalid("end of a run")
            }
            kind = .ended(status, try readOptionalTaskFailure())
        case 4: kind = .retried
        case 5: kind = .changed(try readPriority(), from: try readPriority())
        case 6: kind = .cancelRequested
        case 7: kind = .released
        case 8: kind = .suspended(isBlocked: try readBool())
        default: throw .invalid("kind of a step")
        }
        var entry = TaskHistory.Entry(
            kind: kind, at: try readTimestamp(), run: try readCounter("run"),
            token: try readOptionalBoundedFencingToken(),
            node: try readOptionalNodeName(),
            leasedAt: try readOptionalTimestamp(), startedAt: try readOptionalTimestamp(),
            due: try readOptionalInstant())
        try readFields { (reader, number) throws(WireError) in
            guard number == 1 else { return false }
            entry.returnedLeases = try reader.readCounter("returned leases")
            return true
        }
        return entry
    }
}
