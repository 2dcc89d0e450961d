public import ApusPrimitives

// Encodes the live statistics that nodes exchange while a client is monitoring the cluster.

extension ByteWriter {
    public mutating func writeNodeLiveStats(_ value: NodeLiveStats) {
        writeNodeID(value.node)
        writeVarint(UInt64(value.slots))
        writeLoadDigest(value.load)
        writeArray(value.running) { $0.writeTaskCountOfOwner($1) }
        writeArray(value.stolen) { $0.writeTaskCountOfOwner($1) }
        for counter in [value.accepted, value.completed, value.failed, value.deadLetters] { writeVarint(counter) }
        writeArray(value.queues) { writer, queue in
            writer.writeString(queue.name)
            writer.writeVarint(queue.ready)
            writer.writeVarint(queue.running)
            writer.writeOptional(queue.oldestAge) { $0.writeDuration($1) }
        }
        writeArray(value.ledgers) { writer, ledger in
            writer.writeLedgerID(ledger.id)
            writer.writeVarint(ledger.unfinished)
        }
        writeArray(value.failovers) { writer, failover in
            writer.writeFailover(failover)
            writer.writeOptional(failover.progress) { $0.writeFailoverProgress($1) }
        }
        writeEndOfFields()
    }

    private mutating func writeTaskCountOfOwner(_ value: NodeLiveStats.OwnerCount) {
        writeNodeName(value.owner)
        writeVarint(value.count)
    }

    /// Writes the summary of a ledger failover, except for its `progress` property, which callers encode separately.
    mutating func writeFailover(_ value: Failover) {
        writeLedgerID(value.ledger)
        writeVarint(value.term.rawValue)
        writeNodeName(value.from)
        writeNodeName(value.to)
        writeTimestamp(value.at)
        writeVarint(value.recovered)
    }

    mutating func writeFailoverProgress(_ value: Failover.Progress) {
        writeOptional(value.lastContact) { $0.writeTimestamp($1) }
        writeOptional(value.detectedAt) { $0.writeTimestamp($1) }
        writeVarint(value.interrupted)
        writeOptional(value.firstStart) { $0.writeTimestamp($1) }
        writeVarint(value.remaining)
    }

    public mutating func writeNodeStatsSample(_ value: NodeStatsSample) {
        writeVarint(UInt64(bitPattern: value.second))
        for number in [value.accepted, value.completed, value.failed, value.ready, value.running, value.oldestAge] {
            writeVarint(UInt64(number))
        }
    }
}

extension ByteReader {
    public mutating func readNodeLiveStats() throws(WireError) -> NodeLiveStats {
        var stats = NodeLiveStats(node: try readMemberID(), slots: try readVarint32("slots"))
        stats.load = try readLoadDigest()
        stats.running = try readTaskCountsByOwner()
        stats.stolen = try readTaskCountsByOwner()
        stats.accepted = try readVarint()
        stats.completed = try readVarint()
        stats.failed = try readVarint()
        stats.deadLetters = try readVarint()
        stats.queues = try readArray(upTo: Limits.liveStatsQueues, "queues") { reader throws(WireError) in
            NodeLiveStats.Queue(
                name: try reader.readString(upTo: Limits.nameBytes, "queue"), ready: try reader.readVarint(),
                running: try reader.readVarint(),
                oldestAge: try reader.readOptionalDuration())
        }
        stats.ledgers = try readArray(upTo: Limits.ledgers, "ledgers") { reader throws(WireError) in
            NodeLiveStats.Ledger(id: try reader.readLedgerID(), unfinished: try reader.readVarint())
        }
        stats.failovers = try readArray(upTo: Limits.liveStatsFailovers, "takeovers") { reader throws(WireError) in
            var failover = try reader.readFailover()
            failover.progress = try reader.readOptional { reader throws(WireError) in try reader.readFailoverProgress()
            }
            return failover
        }
        try skipFields()
        return stats
    }

    private mutating func readTaskCountsByOwner() throws(WireError) -> [NodeLiveStats.OwnerCount] {
        try readArray(upTo: Limits.members, "shares") { reader throws(WireError) in
            NodeLiveStats.OwnerCount(owner: try reader.readNodeName(), count: try reader.readVarint())
        }
    }

    mutating func readFailover() throws(WireError) -> Failover {
        Failover(
            ledger: try readLedgerID(), term: Term(try readVarint()), from: try readNodeName(), to: try readNodeName(),
            at: try readTimestamp(), recovered: try readVarint())
    }

    mutating func readFailoverProgress() throws(WireError) -> Failover.Progress {
        Failover.Progress(
            lastContact: try readOptionalTimestamp(), detectedAt: try readOptionalTimestamp(),
            interrupted: try readVarint(),
            firstStart: try readOptionalTimestamp(), remaining: try readVarint())
    }

    public mutating func readNodeStatsSample() throws(WireError) -> NodeStatsSample {
        NodeStatsSample(
            second: Int64(bitPattern: try readVarint()), accepted: try readVarint32("accepted"),
            completed: try readVarint32("completed"), failed: try readVarint32("failed"),
            ready: try readVarint32("ready"),
            running: try readVarint32("running"), oldestAge: try readVarint32("oldest"))
    }
}
