public import ApusPrimitives
public import ApusTaskLedger

// Encodes a worker's lease request and its response. The node that owns tasks sends previews (offers) of its next tasks,
// and the worker's node chooses which of them to lease.

extension ByteWriter {
    public mutating func writeWorkerLeaseRequest(_ request: WorkerLeaseRequest) {
        writeNodeName(request.worker)
        writeVarint(UInt64(request.leaseMilliseconds))
        writeVarint(UInt64(request.wanted))
        writeNames(request.taskTypes)
        writeNames(request.queues)
        writeArray(request.held) { $0.writeWorkerLease($1) }
        writeBool(request.listsAllLeases)
        writeBool(request.isDisconnected)
        writeField(1, request.preferredTasks, unlessEqualTo: []) { writer, tasks in
            writer.writeArray(tasks) { $0.writeTaskID($1) }
        }
        writeField(2, request.offerLimit, unlessEqualTo: 0) { $0.writeVarint(UInt64(max(0, $1))) }
        writeField(3, request.sortKeyLimit) { $0.writeInstant($1) }
        writeField(4, request.prefetch, unlessEqualTo: 0) { $0.writeVarint(UInt64($1)) }
        if request.isFixed { writeField(5, isEssential: true) { $0.writeBool(true) } }
        writeField(6, request.generation) { $0.writeUInt64($1.rawValue) }
        writeField(7, request.revokedLedgers, unlessEqualTo: []) { $0.writeArray($1) { $0.writeLedgerID($1) } }
        writeField(8, request.listedLedgers) { $0.writeArray($1) { $0.writeLedgerID($1) } }
        writeField(9, request.waiting, unlessEqualTo: []) { $0.writeArray($1) { $0.writeWorkerLease($1) } }
    }

    public mutating func writeWorkerLease(_ lease: WorkerLease) {
        writeAttemptID(lease.attempt)
        writeNodeID(lease.holder)
    }

    public mutating func writeNames(_ names: NameSet) { writeArray(names.listed) { $0.writeString($1) } }

    public mutating func writeWorkerGrant(_ grant: WorkerGrant) {
        writeNodeID(grant.holder)
        writeArray(grant.assignments) { $0.writeAssignment($1) }
        writeArray(grant.stopped) { writer, stopped in
            writer.writeWorkerLease(stopped.lease)
            writer.writeUInt8(stopped.reason.rawValue)
        }
        writeField(1, grant.offers) { writer, offers in
            writer.writeBool(offers.isTruncated)
            writer.writeArray(offers.tasks) { $0.writeOffer($1) }
        }
        writeField(2, grant.offers?.isSubscribed == true, unlessEqualTo: false) { $0.writeBool($1) }
        writeField(3, grant.hasUnknownLeases, unlessEqualTo: false) { $0.writeBool($1) }
    }

    private mutating func writeOffer(_ offer: Offer) {
        writeTaskID(offer.id)
        writePriority(offer.priority)
        writeInstant(offer.enqueuedAt)
        writeString(offer.type)
        writeString(offer.queue)
        writeString(offer.fairnessKey)
        writeField(1, offer.isPrefetchable, unlessEqualTo: false) { $0.writeBool($1) }
        writeEndOfFields()
    }
}

extension ByteReader {
    private static let nameLists = NameSetCache()

    public mutating func readWorkerLeaseRequest() throws(WireError) -> WorkerLeaseRequest {
        var request = WorkerLeaseRequest(
            worker: try readNodeName(), leaseMilliseconds: try readVarint32("lease duration"),
            wanted: try readVarint32("tasks"), taskTypes: try readWorkerTypes(), queues: try readWorkerQueues(),
            held: try readWorkerLeases(), listsAllLeases: try readBool(), isDisconnected: try readBool())
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: request.preferredTasks = try reader.readTaskIDs(upTo: Limits.offers.upperBound, "chosen tasks")
            case 2:
                // Holds: clamped.
                request.offerLimit = Int(min(try reader.readVarint(), UInt64(Limits.offers.upperBound)))
            case 3: request.sortKeyLimit = try reader.readInstant()
            case 4:
                let count = try reader.readVarint()
                request.prefetch = UInt32(clamping: min(count, UInt64(Limits.prefetchTasks)))
            case 5: request.isFixed = try reader.readBool()
            case 6: request.generation = Generation(try reader.readUInt64())
            case 7: request.revokedLedgers = try reader.readLedgerIDs(upTo: Limits.ledgers, "ledgers")
            case 8: request.listedLedgers = try reader.readLedgerIDs(upTo: Limits.ledgers, "ledgers")
            case 9: request.waiting = try reader.readWorkerLeases()
            default: return false
            }
            return true
        }
        return request
    }

    public mutating func readWorkerLease() throws(WireError) -> WorkerLease {
        WorkerLease(attempt: try readAttemptID(), holder: try readNodeID())
    }

    private mutating func readWorkerLeases() throws(WireError) -> [WorkerLease] {
        try readArray(upTo: Limits.leasesPerWorker, "leases") { reader throws(WireError) in try reader.readWorkerLease()
        }
    }

    public mutating func readWorkerTypes() throws(WireError) -> NameSet {
        try readNames(upTo: Limits.workerTypes, "task types")
    }

    public mutating func readWorkerQueues() throws(WireError) -> NameSet {
        try readNames(upTo: Limits.queuesPerWorker, "queues")
    }

    private mutating func readNames(upTo limit: Int, _ fieldName: String) throws(WireError) -> NameSet {
        var start = self
        for _ in 0..<(try readCount(upTo: limit, fieldName)) {
            _ = try skip(byteCount: try readCount(upTo: Limits.nameBytes, fieldName))
        }
        let encoding = bytes(since: start.offset)
        if let names = Self.nameLists[encoding] { return names }
        let names = NameSet(
            listing: try start.readArray(upTo: limit, fieldName) { reader throws(WireError) in
                try reader.readString(upTo: Limits.nameBytes, fieldName)
            })
        Self.nameLists.insert(names, encodedAs: encoding)
        return names
    }

    public mutating func readWorkerGrant() throws(WireError) -> WorkerGrant {
        var grant = WorkerGrant(
            holder: try readNodeID(),
            assignments: try readArray(upTo: Limits.leasesPerWorker, "assignments") { reader throws(WireError) in
                try reader.readAssignment()
            },
            stopped: try readArray(upTo: Limits.leasesPerWorker, "stopped leases") { reader throws(WireError) in
                StoppedLease(try reader.readWorkerLease(), try reader.read(.stopReason))
            })
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: grant.offers = try reader.readOffers()
            case 2:
                let isSubscribed = try reader.readBool()
                grant.offers?.isSubscribed = isSubscribed
            case 3: grant.hasUnknownLeases = try reader.readBool()
            default: return false
            }
            return true
        }
        return grant
    }

    private mutating func readOffers() throws(WireError) -> Offers {
        var offers = Offers(isTruncated: try readBool())
        offers.tasks = try readArray(upTo: Limits.offers.upperBound, "offers") { reader throws(WireError) in
            try reader.readOffer()
        }
        return offers
    }

    private mutating func readOffer() throws(WireError) -> Offer {
        let (id, priority, enqueuedAt) = (try readTaskID(), try readPriority(), try readInstant())
        var offer = Offer(
            id: id, type: try readString(upTo: Limits.nameBytes, "task type"),
            queue: try readString(upTo: Limits.nameBytes, "queue"),
            fairnessKey: try readString(upTo: Limits.fairnessKeyBytes, "fairness key"), priority: priority,
            enqueuedAt: enqueuedAt)
        try readFields { reader, number throws(WireError) in
            if number == 1 { offer.isPrefetchable = try reader.readBool() }
            return number == 1
        }
        return offer
    }
}

extension Codec {
    public static var stopReason: Codec<StoppedLease.Reason> { .enumCase("reason to stop") }
}
