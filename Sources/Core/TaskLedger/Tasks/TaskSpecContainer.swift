/// A value that contains task specs, whose payloads may have to be loaded from disk before the value is used.
public protocol TaskSpecContainer: Sendable {
    mutating func modifySpecs(_ change: (inout TaskSpec) -> Void)
}

extension TaskSpecContainer {
    /// The payloads that are on disk.
    public var payloadReferences: [PayloadReference] {
        var (copy, references) = (self, [PayloadReference]())
        copy.modifySpecs { if let reference = $0.payloadReference { references.append(reference) } }
        return references
    }

    /// Returns a copy in which the given bytes replace their references.
    public func withPayloads(_ loaded: [PayloadReference: [UInt8]]) -> Self {
        var copy = self
        copy.modifySpecs {
            if let reference = $0.payloadReference, let bytes = loaded[reference] { $0.payload = bytes }
        }
        return copy
    }
}

extension Array: TaskSpecContainer where Element: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) {
        for index in indices { self[index].modifySpecs(change) }
    }
}

extension TaskRecord: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) { change(&spec) }
}

extension Assignment: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) { change(&spec) }
}

extension Acceptance: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) { change(&spec) }
}

extension CopyRequest: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) { records.modifySpecs(change) }
}

extension JournalRecord: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) {
        guard case .copyRecords(let ledger, let purpose, let records) = self else { return }
        self = .copyRecords(ledger, purpose, records.modified(change))
    }
}

extension ExportPart: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) {
        entries = entries.map { entry in
            switch entry {
            case .key: entry
            case .task(let record): .task(record.modified(change))
            case .workflowHeader(let record): .workflowHeader(record.modified(change))
            case .step(let record): .step(record.modified(change))
            case .workflowTrailer(let id, let record): .workflowTrailer(id, record?.modified(change))
            }
        }
    }
}

/// `OrphanedCopy` builds its entries from task records.
extension OfferRequest: TaskSpecContainer {
    public mutating func modifySpecs(_ change: (inout TaskSpec) -> Void) {
        tail = tail.map { entry in
            let event: LedgerEvent =
                switch entry.event {
                case .accepted(let task): .accepted(task.modified(change))
                case .acceptedTogether(let tasks): .acceptedTogether(tasks.modified(change))
                case .callbackCreated(let id, let task): .callbackCreated(id, task.modified(change))
                case .restored(let record): .restored(record.modified(change))
                default: entry.event
                }
            return LedgerEntry(position: entry.position, event: event)
        }
    }
}

extension TaskSpecContainer {
    fileprivate func modified(_ change: (inout TaskSpec) -> Void) -> Self {
        var copy = self
        copy.modifySpecs(change)
        return copy
    }
}
