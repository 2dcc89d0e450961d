import ApusPrimitives
public import ApusTaskLedger

// The last fields of a worker's visit and of its answer. Who does not know them gives its own next tasks, and tells of none.

extension ByteWriter {
    public mutating func visitFields(_ visit: WorkerVisit) {
        field(1, visit.chosen, unless: []) { writer, tasks in writer.array(tasks) { $0.taskID($1) } }
        field(2, visit.offers, unless: 0) { $0.varint(UInt64(max(0, $1))) }
        field(3, visit.bound) { $0.instant($1) }
    }

    public mutating func grantFields(_ grant: WorkerGrant) {
        field(1, grant.offers) { writer, offers in
            writer.bool(offers.isCut)
            writer.array(offers.tasks) { $0.offer($1) }
        }
    }

    private mutating func offer(_ offer: Offer) {
        taskID(offer.id)
        priority(offer.priority)
        instant(offer.enqueuedAt)
        string(offer.type)
        string(offer.queue)
        string(offer.key)
        endFields()
    }
}

extension ByteReader {
    public mutating func visitFields(of visit: inout WorkerVisit) throws(WireError) {
        var (chosen, offers, bound): ([TaskID], Int, Instant?) = ([], 0, nil)
        try fields(isLast: true) { reader, number throws(WireError) in
            switch number {
            case 1:
                chosen = try reader.array(upTo: Limits.offers.upperBound, "chosen tasks") { reader throws(WireError) in
                    try reader.taskID()
                }
            case 2: offers = Int(min(try reader.varint(), UInt64(Limits.offers.upperBound)))  // Holds: it is bounded.
            case 3: bound = try reader.instant()
            default: return false
            }
            return true
        }
        visit.chosen = chosen
        visit.offers = offers
        visit.bound = bound
    }

    public mutating func grantFields(of grant: inout WorkerGrant) throws(WireError) {
        var found: Offers?
        try fields(isLast: true) { reader, number throws(WireError) in
            guard number == 1 else { return false }
            var offers = Offers(isCut: try reader.bool())
            offers.tasks = try reader.array(upTo: Limits.offers.upperBound, "offers") { reader throws(WireError) in
                try reader.offer()
            }
            found = offers
            return true
        }
        grant.offers = found
    }

    private mutating func offer() throws(WireError) -> Offer {
        let (id, priority, enqueuedAt) = (try taskID(), try priority(), try instant())
        let offer = Offer(
            id: id, type: try string(upTo: Limits.nameBytes, "task type"),
            queue: try string(upTo: Limits.nameBytes, "queue"),
            key: try string(upTo: Limits.fairnessKeyBytes, "fairness key"), priority: priority, enqueuedAt: enqueuedAt)
        try skipFields()
        return offer
    }
}
