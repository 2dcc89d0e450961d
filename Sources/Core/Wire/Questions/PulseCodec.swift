public import ApusPrimitives

// What nodes tell each other while somebody watches the cluster.

extension ByteWriter {
    public mutating func nodePulse(_ value: NodePulse) {
        nodeID(value.node)
        varint(UInt64(value.slots))
        loadDigest(value.load)
        array(value.running) { $0.share($1) }
        array(value.flows) { $0.share($1) }
        for counter in [value.accepted, value.completed, value.failed, value.letters] { varint(counter) }
        array(value.queues) { writer, queue in
            writer.string(queue.name)
            writer.varint(queue.ready)
            writer.varint(queue.running)
            writer.optional(queue.oldest) { $0.duration($1) }
        }
        array(value.ledgers) { writer, ledger in
            writer.ledgerID(ledger.id)
            writer.varint(ledger.open)
        }
        array(value.takeovers) { writer, takeover in
            writer.takeover(takeover)
            writer.optional(takeover.course) { $0.course($1) }
        }
        endFields()
    }

    private mutating func share(_ value: NodePulse.Share) {
        nodeName(value.owner)
        varint(value.count)
    }

    /// Without its course.
    mutating func takeover(_ value: Takeover) {
        ledgerID(value.ledger)
        varint(value.term.rawValue)
        nodeName(value.from)
        nodeName(value.to)
        timestamp(value.at)
        varint(value.recovered)
    }

    mutating func course(_ value: Takeover.Course) {
        optional(value.lastHeard) { $0.timestamp($1) }
        optional(value.decidedAt) { $0.timestamp($1) }
        varint(value.wasRunning)
        optional(value.firstStart) { $0.timestamp($1) }
        varint(value.left)
    }

    public mutating func nodeMoment(_ value: NodeMoment) {
        varint(UInt64(bitPattern: value.second))
        for number in [value.accepted, value.completed, value.failed, value.ready, value.running, value.oldest] {
            varint(UInt64(number))
        }
    }
}

extension ByteReader {
    public mutating func nodePulse() throws(WireError) -> NodePulse {
        var pulse = NodePulse(node: try memberID(), slots: try varint32("slots"))
        pulse.load = try loadDigest()
        pulse.running = try shares()
        pulse.flows = try shares()
        pulse.accepted = try varint()
        pulse.completed = try varint()
        pulse.failed = try varint()
        pulse.letters = try varint()
        pulse.queues = try array(upTo: Limits.pulseQueues, "queues") { reader throws(WireError) in
            NodePulse.Queue(
                name: try reader.string(upTo: Limits.nameBytes, "queue"), ready: try reader.varint(),
                running: try reader.varint(),
                oldest: try reader.optional { reader throws(WireError) in try reader.duration() })
        }
        pulse.ledgers = try array(upTo: Limits.ledgers, "ledgers") { reader throws(WireError) in
            NodePulse.Ledger(id: try reader.ledgerID(), open: try reader.varint())
        }
        pulse.takeovers = try array(upTo: Limits.pulseTakeovers, "takeovers") { reader throws(WireError) in
            var takeover = try reader.takeover()
            takeover.course = try reader.optional { reader throws(WireError) in try reader.course() }
            return takeover
        }
        try skipFields()
        return pulse
    }

    private mutating func shares() throws(WireError) -> [NodePulse.Share] {
        try array(upTo: Limits.members, "shares") { reader throws(WireError) in
            NodePulse.Share(owner: try reader.nodeName(), count: try reader.varint())
        }
    }

    mutating func takeover() throws(WireError) -> Takeover {
        Takeover(
            ledger: try ledgerID(), term: Term(try varint()), from: try nodeName(), to: try nodeName(),
            at: try timestamp(), recovered: try varint())
    }

    mutating func course() throws(WireError) -> Takeover.Course {
        Takeover.Course(
            lastHeard: try optionalTimestamp(), decidedAt: try optionalTimestamp(), wasRunning: try varint(),
            firstStart: try optionalTimestamp(), left: try varint())
    }

    public mutating func nodeMoment() throws(WireError) -> NodeMoment {
        NodeMoment(
            second: Int64(bitPattern: try varint()), accepted: try varint32("accepted"),
            completed: try varint32("completed"), failed: try varint32("failed"), ready: try varint32("ready"),
            running: try varint32("running"), oldest: try varint32("oldest"))
    }
}
