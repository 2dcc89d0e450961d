import ApusPrimitives
public import ApusTaskLedger

// Unique keys, waits and groups: what nodes of Apus 1.1 cannot read. It is written only when the vocabulary of the view allows it.
// The fields of tasks are essential all the same: who skipped them would start a task too early, or twice.

extension ByteWriter {
    mutating func novelties(of spec: TaskSpec) {
        if spec.hasNovelties {
            if let unique = spec.unique { field(17, isEssential: true) { $0.uniqueness(unique) } }
            if let group = spec.group { field(18, isEssential: true) { $0.string(group) } }
            if let join = spec.join { field(19, isEssential: true) { $0.join(join) } }
            if spec.round > 0 { field(20, isEssential: true) { $0.varint(UInt64(spec.round)) } }
        }
        if spec.plan?.pausesOnFailure == true { field(21, isEssential: true) { $0.bool(true) } }
        guard spec.workflow != nil || !spec.dependencies.isEmpty else { return }
        field(22, spec.addedBy) { $0.taskID($1) }
        field(23, spec.saga) { $0.uint8($1.rawValue) }
        field(24, spec.signalParents, unless: []) { $0.signalParents($1) }
    }

    private mutating func signalParents(_ values: [SignalParent]) {
        array(values) { writer, signal in
            writer.string(signal.name)
            writer.taskID(signal.task)
        }
    }

    private mutating func uniqueness(_ value: Uniqueness) {
        string(value.key)
        uint8(value.onRepeat.rawValue)
        switch value.until {
        case .start: uint8(1)
        case .end: uint8(2)
        case .period(let milliseconds):
            uint8(3)
            varint(milliseconds)
        }
        optional(value.atMost) { $0.varint($1) }
        optional(value.size) { $0.varint(UInt64($1)) }
        varint(value.window)
        varint(UInt64(value.count))
    }

    private mutating func join(_ value: TaskSpec.Join) {
        optional(value.group) { $0.string($1) }
        uint8(value.onFailure.rawValue)
        optional(value.patience) { $0.varint($1) }
    }

    mutating func seldomFields(of record: TaskRecord) {
        field(28, record.awaited, unless: []) { $0.awaited($1) }
        field(29, record.awaitsAny, unless: false) { $0.bool($1) }
        field(30, record.hasMetGroup, unless: false) { $0.bool($1) }
        field(31, record.isMending, unless: false) { $0.bool($1) }
        field(32, record.stepCount, unless: 0) { $0.varint(UInt64($1)) }
        field(33, record.groups, unless: []) { writer, groups in
            writer.array(groups) { writer, group in
                writer.string(group.name)
                for count in [group.waiting, group.running, group.completed, group.failed, group.cancelled] {
                    writer.varint(UInt64(clamping: count))
                }
            }
        }
        field(34, record.responseWindow) { $0.varint($1) }
        field(35, record.hasResolvedSignals, unless: false) { $0.bool($1) }
    }

    mutating func awaited(_ values: [Awaited]) {
        array(values) { writer, value in
            writer.taskID(value.id)
            writer.optional(value.signal) { $0.string($1) }
            writer.optional(value.outcome) { $0.parentOutcome($1) }
            writer.bool(value.isOpen)
        }
    }

    mutating func suspension(_ value: Suspension) {
        optional(value.delay) { $0.varint($1) }
        awaited(value.awaited)
        bool(value.isAny)
        optional(value.checkpoint) { $0.byteString($1) }
        endFields()
    }

    mutating func amendment(_ value: Amendment) {
        switch value.payload {
        case .replaced(let bytes): field(1) { $0.byteString(bytes) }
        case .appended(let bytes): field(2) { $0.byteString(bytes) }
        case nil: break
        }
        switch value.start {
        case .now: field(3) { $0.bool(true) }
        case .at(let time): field(4) { $0.instant(time) }
        case nil: break
        }
        field(5, value.expiry) { writer, expiry in
            writer.instant(expiry.at)
            writer.varint(expiry.afterSubmission)
        }
        field(6, value.staleParents, unless: []) { $0.array($1) { $0.taskID($1) } }
        field(7, value.binding) { $0.keyBinding($1) }
        field(8, value.removesExpiry, unless: false) { $0.bool($1) }
        field(9, value.resultTTL) { $0.varint($1) }
        field(10, value.signalParents, unless: []) { $0.signalParents($1) }
        endFields()
    }

    public mutating func parentPage(_ value: ParentPage?) {
        optional(value) { writer, page in
            writer.array(page.parents) { writer, parent in
                writer.taskID(parent.id)
                writer.string(parent.ref)
                writer.optional(parent.outcome) { $0.parentOutcome($1) }
            }
            writer.optional(page.next) { $0.taskID($1) }
        }
    }
}

extension ByteReader {
    mutating func novelty(_ number: UInt64, of spec: inout TaskSpec) throws(WireError) -> Bool {
        switch number {
        case 17: spec.unique = try uniqueness()
        case 18: spec.group = try string(upTo: Limits.nameBytes, "group")
        case 19: spec.join = try join()
        case 20: spec.round = try counter("run of a workflow")
        case 21:
            guard var plan = spec.plan else { throw .invalid("pause policy outside a workflow") }
            plan.pausesOnFailure = try bool()
            spec.workflow?.role = .root(plan)
        case 22: spec.addedBy = try taskID()
        case 23:
            guard let saga = TaskSpec.Saga(rawValue: try uint8()) else { throw .invalid("saga") }
            spec.saga = saga
        case 24: spec.signalParents = try signalParents()
        default: return false
        }
        return true
    }

    private mutating func signalParents() throws(WireError) -> [SignalParent] {
        try array(upTo: Limits.dependencies, "signals") { reader throws(WireError) in
            SignalParent(name: try reader.string(upTo: Limits.signalBytes, "signal"), task: try reader.taskID())
        }
    }

    private mutating func uniqueness() throws(WireError) -> Uniqueness {
        let key = try key("unique key")
        guard let onRepeat = Uniqueness.Repeat(rawValue: try uint8()) else { throw .invalid("on_repeat policy") }
        var unique = Uniqueness(key: key, onRepeat: onRepeat)
        switch try uint8() {
        case 1: unique.until = .start
        case 2: unique.until = .end
        case 3: unique.until = .period(try period("deduplication period"))
        default: throw .invalid("deduplication window")
        }
        unique.atMost = try optionalPeriod("longest delay")
        unique.size = try optional { reader throws(WireError) in
            UInt32(try reader.number(upTo: UInt64(Limits.gatheredPayloads), "gathered payloads"))
        }
        unique.window = try varint()
        unique.count = try counter("merged submissions")
        return unique
    }

    private mutating func join() throws(WireError) -> TaskSpec.Join {
        let group = try optional { reader throws(WireError) in try reader.string(upTo: Limits.nameBytes, "group") }
        guard let policy = TaskDependencies.FailurePolicy(rawValue: try uint8()) else {
            throw .invalid("policy of a join")
        }
        return TaskSpec.Join(group: group, onFailure: policy, patience: try optionalPeriod("join timeout"))
    }

    private mutating func optionalPeriod(_ field: String) throws(WireError) -> UInt64? {
        try optional { reader throws(WireError) in try reader.period(field) }
    }

    mutating func seldomField(_ number: UInt64, of record: inout TaskRecord) throws(WireError) -> Bool {
        switch number {
        case 28: record.awaited = try awaited()
        case 29: record.awaitsAny = try bool()
        case 30: record.hasMetGroup = try bool()
        case 31: record.isMending = try bool()
        case 32: record.stepCount = try counter("steps")
        case 33:
            record.groups = try array(upTo: Limits.workflowGroups, "groups") { reader throws(WireError) in
                var group = GroupCounts(name: try reader.string(upTo: Limits.nameBytes, "group"))
                for path in [\GroupCounts.waiting, \.running, \.completed, \.failed, \.cancelled] {
                    group[keyPath: path] = Int(try reader.counter("steps"))
                }
                return group
            }
        case 34: record.responseWindow = try period("response window")
        case 35: record.hasResolvedSignals = try bool()
        default: return false
        }
        return true
    }

    mutating func awaited() throws(WireError) -> [Awaited] {
        try array(upTo: Limits.awaited, "awaited tasks") { reader throws(WireError) in
            Awaited(
                id: try reader.taskID(),
                signal: try reader.optional { reader throws(WireError) in
                    try reader.string(upTo: Limits.signalBytes, "signal")
                },
                outcome: try reader.optional { reader throws(WireError) in try reader.parentOutcome() },
                isOpen: try reader.bool())
        }
    }

    mutating func suspension() throws(WireError) -> Suspension {
        var suspension = Suspension(delay: try optionalPeriod("wait"))
        suspension.awaited = try awaited()
        suspension.isAny = try bool()
        suspension.checkpoint = try optional { reader throws(WireError) in try reader.checkpoint() }
        try skipFields()
        return suspension
    }

    mutating func amendment() throws(WireError) -> Amendment {
        var change = Amendment()
        try fields { reader, number throws(WireError) in
            switch number {
            case 1: change.payload = .replaced(try reader.byteString(upTo: Limits.payloadBytes, "payload"))
            case 2: change.payload = .appended(try reader.byteString(upTo: Limits.payloadBytes, "payload"))
            case 3: change.start = try reader.bool() ? .now : nil
            case 4: change.start = .at(try reader.instant())
            case 5: change.expiry = .init(at: try reader.instant(), afterSubmission: try reader.period("expiry"))
            case 6:
                change.staleParents = try reader.array(upTo: Limits.dependencies, "dependencies") {
                    reader throws(WireError) in try reader.taskID()
                }
            case 7: change.binding = try reader.keyBinding()
            case 8: change.removesExpiry = try reader.bool()
            case 9: change.resultTTL = try reader.period("lifetime of a signal")
            case 10: change.signalParents = try reader.signalParents()
            default: return false
            }
            return true
        }
        return change
    }

    public mutating func parentPage() throws(WireError) -> ParentPage? {
        try optional { reader throws(WireError) in
            ParentPage(
                parents: try reader.array(upTo: Limits.pageTasks, "parents") { reader throws(WireError) in
                    PagedParent(
                        id: try reader.taskID(), ref: try reader.string(upTo: Limits.readableRefBytes, "ref"),
                        outcome: try reader.optional { reader throws(WireError) in try reader.parentOutcome() })
                }, next: try reader.optional { reader throws(WireError) in try reader.taskID() })
        }
    }
}
