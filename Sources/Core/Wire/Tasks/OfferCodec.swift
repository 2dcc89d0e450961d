public import ApusPrimitives
public import ApusTaskLedger

// Encodes the trailing fields of a worker's lease request and of its response. With these fields, the node that owns
// tasks sends previews (offers) of its next tasks, and the worker's node chooses which of them to lease.
//
// An owner that does not support these fields sends no previews, and leases its next tasks in its own order.

extension ByteWriter {
    public mutating func writeLeaseRequestFields(_ request: WorkerLeaseRequest) {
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

    public mutating func writeWorkerGrantFields(_ grant: WorkerGrant) {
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
        writeEndOfFields()
    }
}

extension ByteReader {
    public mutating func readLeaseRequestFields(into request: inout WorkerLeaseRequest) throws(WireError) {
        var fields = request
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: fields.preferredTasks = try reader.readTaskIDs(upTo: Limits.offers.upperBound, "chosen tasks")
            case 2:
                // Holds: clamped.
                fields.offerLimit = Int(min(try reader.readVarint(), UInt64(Limits.offers.upperBound)))
            case 3: fields.sortKeyLimit = try reader.readInstant()
            case 4:
                fields.prefetch = UInt32(min(try reader.readVarint(), UInt64(Limits.prefetchTasks)))  // Holds: clamped.
            case 5: fields.isFixed = try reader.readBool()
            case 6: fields.generation = Generation(try reader.readUInt64())
            case 7: fields.revokedLedgers = try reader.readLedgerIDs(upTo: Limits.ledgers, "ledgers")
            case 8: fields.listedLedgers = try reader.readLedgerIDs(upTo: Limits.ledgers, "ledgers")
            case 9:
                fields.waiting = try reader.readArray(upTo: Limits.leasesPerWorker, "leases") {
                    (reader) throws(WireError) in try reader.readWorkerLease()
                }
            default: return false
            }
            return true
        }
        request = fields
    }

    public mutating func readWorkerLease() throws(WireError) -> WorkerLease {
        WorkerLease(attempt: try readAttemptID(), holder: try readNodeID())
    }

    public mutating func readWorkerGrantFields(into grant: inout WorkerGrant) throws(WireError) {
        var found: Offers?
        var hasUnknownLeases = false
        try readFields(untilEndOfInput: true) { reader, number throws(WireError) in
            switch number {
            case 1: found = try reader.readOffers()
            case 2:
                let isSubscribed = try reader.readBool()
                found?.isSubscribed = isSubscribed
            case 3: hasUnknownLeases = try reader.readBool()
            default: return false
            }
            return true
        }
        grant.offers = found
        grant.hasUnknownLeases = hasUnknownLeases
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
        let offer = Offer(
            id: id, type: try readString(upTo: Limits.nameBytes, "task type"),
            queue: try readString(upTo: Limits.nameBytes, "queue"),
            fairnessKey: try readString(upTo: Limits.fairnessKeyBytes, "fairness key"), priority: priority,
            enqueuedAt: enqueuedAt)
        try skipFields()
        return offer
    }
}
