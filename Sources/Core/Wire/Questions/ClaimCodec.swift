import ApusPrimitives
public import ApusTaskLedger

extension ByteWriter {
    public mutating func creditClaim(_ value: CreditClaim) {
        string(value.queue)
        uint64(value.view)
        varint(value.number)
        varint(UInt64(value.wanted))
        varint(UInt64(value.unused))
        array(value.held) { writer, held in
            writer.ledgerID(held.ledger)
            writer.varint(UInt64(held.count))
        }
    }

    public mutating func creditLoan(_ value: CreditLoan) {
        varint(value.number)
        varint(UInt64(value.credits))
        uint8(value.shortage?.rawValue ?? 0)
    }
}

extension ByteReader {
    public mutating func creditClaim() throws(WireError) -> CreditClaim {
        let queue = try string(upTo: Limits.nameBytes, "queue")
        guard NodeName.isValid(queue) else { throw .invalid("queue") }
        return CreditClaim(
            queue: queue, view: try uint64(), number: try varint(), wanted: try varint32("requested credits"),
            unused: try varint32("unused credits"),
            held: try array(upTo: Limits.ledgers, "ledgers") { (reader) throws(WireError) in
                CreditClaim.Held(ledger: try reader.ledgerID(), count: try reader.varint32("leases"))
            })
    }

    public mutating func creditLoan() throws(WireError) -> CreditLoan {
        CreditLoan(
            number: try varint(), credits: UInt32(try number(upTo: UInt64(Limits.loanedCredits), "credits")),
            shortage: try shortage(orNone: true))
    }

    mutating func shortage(orNone: Bool) throws(WireError) -> CreditShortage? {
        let code = try uint8()
        if code == 0, orNone { return nil }
        guard let shortage = CreditShortage(rawValue: code) else { throw .invalid("shortage of credits") }
        return shortage
    }
}
