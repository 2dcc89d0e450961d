public import ApusPrimitives
public import ApusTaskLedger

extension ByteWriter {
    public mutating func writeCreditRequest(_ value: CreditRequest) {
        writeString(value.queue)
        writeUInt64(value.view)
        writeVarint(value.number)
        writeVarint(UInt64(value.wanted))
        writeVarint(UInt64(value.unused))
        writeArray(value.leaseCounts) { writer, held in
            writer.writeLedgerID(held.ledger)
            writer.writeVarint(UInt64(held.count))
        }
    }

    public mutating func writeCreditGrant(_ value: CreditGrant) {
        writeVarint(value.number)
        writeVarint(UInt64(value.credits))
        writeUInt8(value.shortage?.rawValue ?? 0)
    }
}

extension ByteReader {
    public mutating func readCreditRequest() throws(WireError) -> CreditRequest {
        let queue = try readString(upTo: Limits.nameBytes, "queue")
        guard NodeName.isValid(queue) else { throw .invalid("queue") }
        return CreditRequest(
            queue: queue, view: try readUInt64(), number: try readVarint(),
            wanted: try readVarint32("requested credits"),
            unused: try readVarint32("unused credits"),
            leaseCounts: try readArray(upTo: Limits.ledgers, "ledgers") { (reader) throws(WireError) in
                CreditRequest.LeaseCount(ledger: try reader.readLedgerID(), count: try reader.readVarint32("leases"))
            })
    }

    public mutating func readCreditGrant() throws(WireError) -> CreditGrant {
        CreditGrant(
            number: try readVarint(),
            credits: UInt32(try readBoundedVarint(upTo: UInt64(Limits.creditsPerGrant), "credits")),
            shortage: try readCreditShortage(allowingNone: true))
    }

    mutating func readCreditShortage(allowingNone: Bool) throws(WireError) -> CreditShortage? {
        let code = try readUInt8()
        if code == 0, allowingNone { return nil }
        guard let shortage = CreditShortage(rawValue: code) else { throw .invalid("shortage of credits") }
        return shortage
    }
}
