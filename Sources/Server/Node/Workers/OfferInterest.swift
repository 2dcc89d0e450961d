import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusWire

/// The task types and queues that a worker serves. Workers with the same types and queues share one cache of ready
/// tasks (`OfferBook`), and one subscription at each owner.
struct OfferInterest: Hashable, Sendable {
    let types: NameSet
    /// Empty means all queues.
    let queues: NameSet
}

extension LeaseRequest {
    var interest: OfferInterest { OfferInterest(types: taskTypes, queues: queues) }
}

extension WorkerLeaseRequest {
    var interest: OfferInterest { OfferInterest(types: taskTypes, queues: queues) }
}

extension ByteWriter {
    /// Writes each distinct list of types once, because the workers of many queues usually run the same program.
    mutating func writeInterests(_ interests: [OfferInterest]) {
        var positions: [NameSet: Int] = [:]
        writeArray(interests) { writer, interest in
            let position = positions[interest.types] ?? positions.count
            writer.writeVarint(UInt64(position))
            if positions.updateValue(position, forKey: interest.types) == nil { writer.writeNames(interest.types) }
            writer.writeNames(interest.queues)
        }
    }
}

extension ByteReader {
    mutating func readInterests() throws(WireError) -> [OfferInterest] {
        var typeLists: [NameSet] = []
        return try readArray(upTo: Limits.workers, "subscriptions") { reader throws(WireError) in
            let position = Int(try reader.readBoundedVarint(upTo: UInt64(typeLists.count), "list of task types"))
            if position == typeLists.count { typeLists.append(try reader.readWorkerTypes()) }
            return OfferInterest(types: typeLists[position], queues: try reader.readWorkerQueues())
        }
    }
}
