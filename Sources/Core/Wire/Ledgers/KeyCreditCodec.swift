public import ApusPrimitives
public import ApusTaskLedger

// Encodes the messages with which limits per key are enforced. See `KeyLimitHome`.

extension ByteWriter {
    public mutating func writeLimitedKey(_ value: LimitedKey) {
        writeString(value.queue)
        writeString(value.name.text)
    }

    public mutating func writeKeyReport(_ value: KeyReport) {
        writeVarint(value.view)
        writeVarint(value.number)
        writeArray(value.usages) { $0.writeKeyUsage($1) }
        writeArray(value.completeLedgers) { $0.writeLedgerID($1) }
        writeArray(value.obstacles.ledgers) { $0.writeLedgerID($1) }
        writeArray(value.obstacles.types) { $0.writeString($1) }
    }

    private mutating func writeKeyUsage(_ value: KeyUsage) {
        writeLimitedKey(value.key)
        writeLedgerID(value.ledger)
        for count in [value.running, value.credits, value.starts] { writeVarint(UInt64(count)) }
        writeArray(value.backlogs) { writer, backlog in
            writer.writeString(backlog.type)
            writer.writeVarint(UInt64(backlog.count))
            writer.writeArray(backlog.ranks) { $0.writeInstant($1) }
        }
    }

    public mutating func writeKeyGrant(_ value: KeyGrant) {
        writeLimitedKey(value.key)
        writeLedgerID(value.ledger)
        for count in [value.added, value.maximum] { writeVarint(UInt64(count)) }
    }
}

extension ByteReader {
    public mutating func readLimitedKey() throws(WireError) -> LimitedKey {
        LimitedKey(
            queue: try readString(upTo: Limits.nameBytes, "queue"),
            name: try readString(upTo: Limits.fairnessKeyBytes, "fairness key"))
    }

    public mutating func readKeyReport() throws(WireError) -> KeyReport {
        var report = KeyReport()
        report.view = try readVarint()
        report.number = try readVarint()
        report.usages = try readArray(upTo: Limits.keysPerReport, "key usages") { reader throws(WireError) in
            try reader.readKeyUsage()
        }
        report.completeLedgers = try readReportedLedgers()
        report.obstacles.ledgers = try readReportedLedgers()
        report.obstacles.types = try readArray(upTo: Limits.partCount, "task types") { reader throws(WireError) in
            try reader.readString(upTo: Limits.nameBytes, "task type")
        }
        return report
    }

    private mutating func readReportedLedgers() throws(WireError) -> [LedgerID] {
        try readArray(upTo: Limits.ledgers, "ledgers") { reader throws(WireError) in try reader.readLedgerID() }
    }

    private mutating func readCreditCount() throws(WireError) -> Int {
        Int(try readBoundedVarint(upTo: UInt64(Limits.creditsPerKey), "credits"))
    }

    private mutating func readKeyUsage() throws(WireError) -> KeyUsage {
        KeyUsage(
            key: try readLimitedKey(), ledger: try readLedgerID(), running: Int(try readCounter("running tasks")),
            credits: try readCreditCount(), starts: Int(try readCounter("starts")),
            backlogs: try readArray(upTo: Limits.backlogsPerUsage, "task types") { reader throws(WireError) in
                let type = try reader.readString(upTo: Limits.nameBytes, "task type")
                let count = try reader.readCreditCount()
                let ranks = try reader.readArray(upTo: min(count, Limits.ranksPerBacklog), "ranks") {
                    reader throws(WireError) in try reader.readInstant()
                }
                return KeyUsage.Backlog(type: type, count: count, ranks: ranks)
            })
    }

    public mutating func readKeyGrant() throws(WireError) -> KeyGrant {
        KeyGrant(
            key: try readLimitedKey(), ledger: try readLedgerID(), added: try readCreditCount(),
            maximum: try readCreditCount())
    }
}
