public import ApusPrimitives
public import ApusTaskLedger

// Encodes the task fields for deduplication (unique) keys, waits for other tasks or signals, and groups of workflow
// steps.
//
// The fields are marked essential, which means that a decoder must not skip them. A node that ignored them would start
// a task too early or twice.

extension ByteWriter {
    mutating func writeExtendedFields(of spec: TaskSpec) {
        if spec.hasExtendedFields {
            if let unique = spec.unique { writeField(17, isEssential: true) { $0.writeUniqueness(unique) } }
            if let group = spec.group { writeField(18, isEssential: true) { $0.writeString(group) } }
            if let join = spec.join { writeField(19, isEssential: true) { $0.writeGroupJoin(join) } }
            if spec.round > 0 { writeField(20, isEssential: true) { $0.writeVarint(UInt64(spec.round)) } }
        }
        if spec.plan?.pausesOnFailure == true { writeField(21, isEssential: true) { $0.writeBool(true) } }
        writeField(22, spec.addedBy) { $0.writeTaskID($1) }
        if spec.workflow != nil || !spec.dependencies.isEmpty || spec.kind.isCompletedExternally {
            writeField(23, spec.saga) { $0.writeUInt8($1.rawValue) }
            writeField(24, spec.signalParents, unlessEqualTo: []) { $0.writeSignalParents($1) }
        }
        if spec.isRoutedByFairnessKey { writeField(25, isEssential: true) { $0.writeBool(true) } }
        if spec.kind.isCompletedExternally {
            writeField(26, spec.owningTask) { writer, owner in
                writer.writeTaskID(owner.id)
                writer.writeOptional(owner.workflow) { $0.writeTaskID($1) }
                writer.writeUInt8(owner.shard.number)
            }
        }
        if spec.hasExtendedFields {
            if let claim = spec.keyClaim { writeField(27, isEssential: true) { $0.writeKeyClaim(claim) } }
            if let reservation = spec.reservation {
                writeField(28, isEssential: true) { $0.writeReservation(reservation) }
            }
        }
        if spec.kind.isCompletedExternally, spec.owningTask?.shard.isOrdering == true {
            writeField(29) { $0.writeBool(true) }
        }
    }

    private mutating func writeSignalParents(_ values: [SignalParent]) {
        writeArray(values) { writer, signal in
            writer.writeString(signal.name)
            writer.writeTaskID(signal.task)
        }
    }

    mutating func writeUniqueness(_ value: Uniqueness) {
        writeString(value.key)
        writeUInt8(value.onRepeat.rawValue)
        switch value.until {
        case .start: writeUInt8(1)
        case .end: writeUInt8(2)
        case .period(let milliseconds):
            writeUInt8(3)
            writeVarint(milliseconds)
        }
        writeOptional(value.maxDelayMilliseconds) { $0.writeVarint($1) }
        writeOptional(value.size) { $0.writeVarint(UInt64($1)) }
        writeVarint(value.window)
        writeVarint(UInt64(value.count))
    }

    private mutating func writeGroupJoin(_ value: TaskSpec.Join) {
        writeOptional(value.group) { $0.writeString($1) }
        writeUInt8(value.onFailure.rawValue)
        writeOptional(value.timeoutMilliseconds) { $0.writeVarint($1) }
    }

    mutating func writeRareFields(of record: TaskRecord) {
        writeField(28, record.awaited, unlessEqualTo: []) { $0.writeAwaitedTasks($1) }
        writeField(29, record.awaitsAny, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(30, record.hasGroupWaitEnded, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(31, record.isRestartingSteps, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(32, record.stepCount, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        writeField(33, record.groups, unlessEqualTo: []) { writer, groups in
            writer.writeArray(groups) { writer, group in
                writer.writeString(group.name)
                for count in [group.waiting, group.running, group.completed, group.failed, group.cancelled] {
                    writer.writeVarint(UInt64(clamping: count))
                }
            }
        }
        writeField(34, record.responseWindow) { $0.writeVarint($1) }
        writeField(35, record.hasResolvedSignals, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(36, record.claimState, unlessEqualTo: .waiting) { $0.writeClaimState($1) }
    }

    mutating func writeAwaitedTasks(_ values: [Awaited]) {
        writeArray(values) { writer, value in
            writer.writeTaskID(value.id)
            writer.writeOptional(value.signal) { $0.writeString($1) }
            writer.writeOptional(value.outcome) { $0.writeParentOutcome($1) }
            writer.writeBool(value.isOpen)
        }
    }

    mutating func writeSuspension(_ value: Suspension) {
        writeOptional(value.delay) { $0.writeVarint($1) }
        writeAwaitedTasks(value.awaited)
        writeBool(value.isAny)
        writeOptional(value.checkpoint) { $0.writeByteString($1) }
        writeEndOfFields()
    }

    mutating func writeAmendment(_ value: Amendment) {
        switch value.payload {
        case .replaced(let bytes): writeField(1) { $0.writeByteString(bytes) }
        case .appended(let bytes): writeField(2) { $0.writeByteString(bytes) }
        case nil: break
        }
        switch value.start {
        case .now: writeField(3) { $0.writeBool(true) }
        case .at(let time): writeField(4) { $0.writeInstant(time) }
        case nil: break
        }
        writeField(5, value.expiry) { writer, expiry in
            writer.writeInstant(expiry.at)
            writer.writeVarint(expiry.afterSubmission)
        }
        writeField(6, value.staleParents, unlessEqualTo: []) { $0.writeArray($1) { $0.writeTaskID($1) } }
        writeField(7, value.binding) { $0.writeKeyBinding($1) }
        writeField(8, value.removesExpiry, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(9, value.resultTTL) { $0.writeVarint($1) }
        writeField(10, value.signalParents, unlessEqualTo: []) { $0.writeSignalParents($1) }
        writeField(11, value.shortensHistory, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(12, value.claimState) { $0.writeClaimState($1) }
        writeField(13, value.mergedRequests) { $0.writeVarint(UInt64($1)) }
        writeField(14, value.ordinal) { $0.writeVarint($1 - 1) }
        writeField(15, value.grantedAt) { $0.writeTimestamp($1) }
        writeEndOfFields()
    }

    public mutating func writeParentPage(_ value: ParentPage?) {
        writeOptional(value) { writer, page in
            writer.writeArray(page.parents) { writer, parent in
                writer.writeTaskID(parent.id)
                writer.writeString(parent.ref)
                writer.writeOptional(parent.outcome) { $0.writeParentOutcome($1) }
            }
            writer.writeOptional(page.next) { $0.writeTaskID($1) }
        }
    }
}

extension ByteReader {
    mutating func readExtendedFieldIfKnown(number: UInt64, into spec: inout TaskSpec) throws(WireError) -> Bool {
        switch number {
        case 17: spec.unique = try readUniqueness()
        case 18: spec.group = try readString(upTo: Limits.nameBytes, "group")
        case 19: spec.join = try readGroupJoin()
        case 20: spec.round = try readCounter("run of a workflow")
        case 21:
            guard var plan = spec.plan else { throw .invalid("pause policy outside a workflow") }
            plan.pausesOnFailure = try readBool()
            spec.workflow?.role = .root(plan)
        case 22: spec.addedBy = try readTaskID()
        case 23:
            guard let saga = TaskSpec.Saga(rawValue: try readUInt8()) else { throw .invalid("saga") }
            spec.saga = saga
        case 24: spec.signalParents = try readSignalParents()
        case 25: spec.isRoutedByFairnessKey = try readBool()
        case 26:
            spec.owningTask = OwningTask(
                id: try readTaskID(), workflow: try readOptionalTaskID(),
                shard: KeyShard(number: try readUInt8(), isOrdering: false))
        case 27: spec.keyClaim = try readKeyClaim()
        case 28: spec.reservation = try readReservation()
        case 29:
            let isOrdering = try readBool()
            if let number = spec.owningTask?.shard.number {
                spec.owningTask?.shard = KeyShard(number: number, isOrdering: isOrdering)
            }
        default: return false
        }
        return true
    }

    private mutating func readSignalParents() throws(WireError) -> [SignalParent] {
        try readArray(upTo: Limits.dependencies, "signals") { reader throws(WireError) in
            SignalParent(name: try reader.readString(upTo: Limits.signalBytes, "signal"), task: try reader.readTaskID())
        }
    }

    mutating func readUniqueness() throws(WireError) -> Uniqueness {
        let key = try readKey("unique key")
        guard let onRepeat = Uniqueness.Repeat(rawValue: try readUInt8()) else { throw .invalid("on_repeat policy") }
        var unique = Uniqueness(key: key, onRepeat: onRepeat)
        switch try readUInt8() {
        case 1: unique.until = .start
        case 2: unique.until = .end
        case 3: unique.until = .period(try readPeriodMilliseconds("deduplication period"))
        default: throw .invalid("deduplication window")
        }
        unique.maxDelayMilliseconds = try readOptionalPeriodMilliseconds("longest delay")
        unique.size = try readOptional { reader throws(WireError) in
            UInt32(try reader.readBoundedVarint(upTo: UInt64(Limits.appendedPayloads), "appended payloads"))
        }
        unique.window = try readVarint()
        unique.count = try readCounter("merged submissions")
        return unique
    }

    private mutating func readGroupJoin() throws(WireError) -> TaskSpec.Join {
        let group = try readOptionalString(upTo: Limits.nameBytes, "group")
        guard let policy = TaskDependencies.FailurePolicy(rawValue: try readUInt8()) else {
            throw .invalid("policy of a join")
        }
        return TaskSpec.Join(
            group: group, onFailure: policy, timeoutMilliseconds: try readOptionalPeriodMilliseconds("join timeout"))
    }

    mutating func readRareFieldIfKnown(number: UInt64, into record: inout TaskRecord) throws(WireError) -> Bool {
        switch number {
        case 28: record.awaited = try readAwaitedTasks()
        case 29: record.awaitsAny = try readBool()
        case 30: record.hasGroupWaitEnded = try readBool()
        case 31: record.isRestartingSteps = try readBool()
        case 32: record.stepCount = try readCounter("steps")
        case 33:
            record.groups = try readArray(upTo: Limits.workflowGroups, "groups") { reader throws(WireError) in
                var group = GroupCounts(name: try reader.readString(upTo: Limits.nameBytes, "group"))
                for path in [\GroupCounts.waiting, \.running, \.completed, \.failed, \.cancelled] {
                    group[keyPath: path] = Int(try reader.readCounter("steps"))
                }
                return group
            }
        case 34: record.responseWindow = try readPeriodMilliseconds("response window")
        case 35: record.hasResolvedSignals = try readBool()
        case 36: record.claimState = try readClaimState()
        default: return false
        }
        return true
    }

    mutating func readAwaitedTasks() throws(WireError) -> [Awaited] {
        try readArray(upTo: Limits.awaited, "awaited tasks") { reader throws(WireError) in
            Awaited(
                id: try reader.readTaskID(),
                signal: try reader.readOptionalString(upTo: Limits.signalBytes, "signal"),
                outcome: try reader.readOptionalParentOutcome(),
                isOpen: try reader.readBool())
        }
    }

    mutating func readSuspension() throws(WireError) -> Suspension {
        var suspension = Suspension(delay: try readOptionalPeriodMilliseconds("wait"))
        suspension.awaited = try readAwaitedTasks()
        suspension.isAny = try readBool()
        suspension.checkpoint = try readOptional { reader throws(WireError) in try reader.readCheckpoint() }
        try skipFields()
        return suspension
    }

    mutating func readAmendment() throws(WireError) -> Amendment {
        var change = Amendment()
        try readFields { reader, number throws(WireError) in
            switch number {
            case 1: change.payload = .replaced(try reader.readByteString(upTo: Limits.payloadBytes, "payload"))
            case 2: change.payload = .appended(try reader.readByteString(upTo: Limits.payloadBytes, "payload"))
            case 3: change.start = try reader.readBool() ? .now : nil
            case 4: change.start = .at(try reader.readInstant())
            case 5:
                change.expiry = .init(
                    at: try reader.readInstant(), afterSubmission: try reader.readPeriodMilliseconds("expiry"))
            case 6:
                change.staleParents = try reader.readTaskIDs(upTo: Limits.dependencies, "dependencies")
            case 7: change.binding = try reader.readKeyBinding()
            case 8: change.removesExpiry = try reader.readBool()
            case 9: change.resultTTL = try reader.readPeriodMilliseconds("lifetime of a signal")
            case 10: change.signalParents = try reader.readSignalParents()
            case 11: change.shortensHistory = try reader.readBool()
            case 12: change.claimState = try reader.readClaimState()
            case 13: change.mergedRequests = try reader.readCounter("merged submissions")
            case 14:
                change.ordinal =
                    1 + (try reader.readBoundedVarint(upTo: Limits.logPositionNumber - 1, "ordering position"))
            case 15: change.grantedAt = try reader.readTimestamp()
            default: return false
            }
            return true
        }
        return change
    }

    public mutating func readParentPage() throws(WireError) -> ParentPage? {
        try readOptional { reader throws(WireError) in
            ParentPage(
                parents: try reader.readArray(upTo: Limits.pageTasks, "parents") { reader throws(WireError) in
                    PagedParent(
                        id: try reader.readTaskID(), ref: try reader.readString(upTo: Limits.readableRefBytes, "ref"),
                        outcome: try reader.readOptionalParentOutcome())
                }, next: try reader.readOptionalTaskID())
        }
    }
}
