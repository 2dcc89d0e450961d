public import ApusPrimitives
public import ApusViews

// Encodes cluster views and the consensus messages with which nodes agree on a view. A view takes about 100 bytes per
// member and 50 bytes per ledger, or 30 KiB for 256 nodes. Ledger IDs are written as varints to save space, because a
// view can list the same ID for up to 256 key shards.

extension ByteWriter {
    public mutating func writeStoreHolder(_ value: StoreHolder) {
        writeNodeName(value.name)
        writeUInt64(value.store.rawValue)
    }

    public mutating func writeLedgerID(_ value: LedgerID) { writeVarint(UInt64(value.rawValue)) }

    public mutating func writeView(_ value: View) {
        writeVarint(value.number)
        writeClusterID(value.cluster)
        writeArray(value.members) { writer, member in
            writer.writeNodeID(member.id)
            writer.writeMemberProfile(member.profile)
            writer.writeBool(member.isDraining)
            writer.writeField(1, member.isImpaired, unlessEqualTo: false) { $0.writeBool($1) }
            writer.writeEndOfFields()
        }
        writeArray(value.voters) { $0.writeStoreHolder($1) }
        writeArray(value.ledgers) { writer, ledger in
            writer.writeLedgerID(ledger.id)
            writer.writeVarint(ledger.term.rawValue)
            writer.writeStoreHolder(ledger.primary)
            writer.writeArray(ledger.secondaries) { $0.writeStoreHolder($1) }
            writer.writeStoreHolder(ledger.founder)
            writer.writeEndOfFields()
        }
        writeLedgerID(value.nextLedger)
        let (ordering, idempotency) = (
            value.shardsOfOneKind(isOrdering: true), value.shardsOfOneKind(isOrdering: false)
        )
        writeShardsOfOneKind(ordering)
        writeClusterSettings(value.settings)
        writeArray(value.losses) { writer, loss in
            writer.writeLedgerID(loss.ledger)
            writer.writeNodeName(loss.primary)
            writer.writeVarint(loss.view)
        }
        writeArray(value.exits) { $0.writeNodeID($1) }
        writeOptional(value.tieMarker) { $0.writeUInt64($1) }
        writeField(1, value.retired.counts, unlessEqualTo: TaskCounts()) { $0.writeTaskCounts($1) }
        writeField(2, value.missing.members, unlessEqualTo: []) { writer, members in
            writer.writeArray(members) { writer, member in
                writer.writeNodeID(member.id)
                writer.writeMemberProfile(member.profile)
                writer.writeTimestamp(member.since)
            }
        }
        if idempotency != ordering { writeField(3, isEssential: true) { $0.writeShardsOfOneKind(idempotency) } }
        writeEndOfFields()
    }

    private mutating func writeShardsOfOneKind(_ value: ShardsOfOneKind) {
        writeArray(value.ledgers) { $0.writeLedgerID($1) }
        writeArray(value.moves) { $0.writeShardMove($1) }
    }

    public mutating func writeBallot(_ value: Ballot) {
        writeVarint(value.round)
        writeUInt64(value.generation.rawValue)
        writeNodeName(value.name)
    }

    public mutating func writeAcceptedView(_ value: AcceptedView) {
        writeBallot(value.ballot)
        writeView(value.view)
    }

    public mutating func writeViewMessage(_ value: ViewMessage) {
        writeOptional(value.cluster) { $0.writeClusterID($1) }
        writeNodeID(value.sender.id)
        writeUInt64(value.sender.disk.rawValue)
        writeAddress(value.sender.address)
        writeVarint(value.number)
        writeUInt8(value.body.tag)
        switch value.body {
        case .prepare(let ballot), .accepted(let ballot):
            self.writeBallot(ballot)
        case .promise(let ballot, let accepted):
            self.writeBallot(ballot)
            writeOptional(accepted) { $0.writeAcceptedView($1) }
        case .propose(let ballot, let view):
            self.writeBallot(ballot)
            self.writeView(view)
        case .reject(let ballot, let promised):
            self.writeBallot(ballot)
            self.writeBallot(promised)
        case .decided(let view):
            self.writeView(view)
        case .wantView:
            break
        case .current(let requester, let isRunning):
            writeUInt64(requester.rawValue)
            writeBool(isRunning)
        }
    }
}

extension ByteReader {
    public mutating func readStoreHolder() throws(WireError) -> StoreHolder {
        StoreHolder(name: try readNodeName(), store: StoreID(try readUInt64()))
    }

    mutating func readStoreHolders(upTo limit: Int, _ fieldName: String) throws(WireError) -> [StoreHolder] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readStoreHolder() }
    }

    public mutating func readLedgerID() throws(WireError) -> LedgerID { LedgerID(try readVarint32("ledger")) }

    public mutating func readLedgerIDs(upTo limit: Int, _ fieldName: String) throws(WireError) -> [LedgerID] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in try reader.readLedgerID() }
    }

    /// Reads a view, and rejects a view that violates its invariants.
    public mutating func readView() throws(WireError) -> View {
        var view = View(
            number: try readVarint(), cluster: try readClusterID(),
            members: try readArray(upTo: Limits.members, "members") { (reader) throws(WireError) in
                try reader.readMember()
            },
            voters: try readStoreHolders(upTo: Limits.voters, "voters"),
            ledgers: try readArray(upTo: Limits.ledgers, "ledgers") { (reader) throws(WireError) in
                try reader.readLedgerAssignment()
            },
            nextLedger: try readLedgerID(),
            shards: try readLedgerIDs(upTo: Limits.keyShards / 2, "key shards"),
            moves: try readShardMoves(), settings: try readClusterSettings(),
            losses: try readArray(upTo: Limits.lostLedgers, "losses") { (reader) throws(WireError) in
                LedgerLoss(
                    ledger: try reader.readLedgerID(), primary: try reader.readNodeName(), view: try reader.readVarint()
                )
            },
            exits: try readArray(upTo: Limits.members, "exits") { (reader) throws(WireError) in
                try reader.readMemberID()
            },
            tieMarker: try readOptional { (reader) throws(WireError) in try reader.readUInt64() })
        let ordering = ShardsOfOneKind(ledgers: view.shards, moves: view.moves)
        var idempotency = ordering
        try readFields { reader, number throws(WireError) in
            switch number {
            case 1: view.retired.counts = try reader.readTaskCounts()
            case 2: view.missing.members = try reader.readMissingMembers()
            case 3:
                idempotency = ShardsOfOneKind(
                    ledgers: try reader.readLedgerIDs(upTo: Limits.keyShards / 2, "key shards"),
                    moves: try reader.readShardMoves())
            default: return false
            }
            return true
        }
        (view.shards, view.moves) = idempotency.merged(withOrdering: ordering)
        do throws(ViewError) {
            try view.validate()
        } catch {
            throw .invalid("view (\(error.description))")
        }
        return view
    }

    private mutating func readMissingMembers() throws(WireError) -> [MissingMembers.Entry] {
        try readArray(upTo: Limits.members, "missing members") { (reader) throws(WireError) in
            MissingMembers.Entry(
                id: try reader.readMemberID(), profile: try reader.readMemberProfile(),
                since: try reader.readTimestamp())
        }
    }

    private mutating func readMember() throws(WireError) -> Member {
        var member = Member(id: try readMemberID(), profile: try readMemberProfile(), isDraining: try readBool())
        try readFields { reader, number throws(WireError) in
            guard number == 1 else { return false }
            member.isImpaired = try reader.readBool()
            return true
        }
        return member
    }

    private mutating func readLedgerAssignment() throws(WireError) -> LedgerAssignment {
        let ledger = LedgerAssignment(
            id: try readLedgerID(), term: Term(try readVarint()), primary: try readStoreHolder(),
            secondaries: try readStoreHolders(upTo: Limits.replicas - 1, "backups"), founder: try readStoreHolder())
        try skipFields()
        return ledger
    }

    public mutating func readBallot() throws(WireError) -> Ballot {
        Ballot(round: try readVarint(), generation: try readGeneration(), name: try readNodeName())
    }

    public mutating func readAcceptedView() throws(WireError) -> AcceptedView {
        AcceptedView(ballot: try readBallot(), view: try readView())
    }

    mutating func readOptionalAcceptedView() throws(WireError) -> AcceptedView? {
        try readBool() ? try readAcceptedView() : nil
    }

    public mutating func readViewMessage() throws(WireError) -> ViewMessage {
        let cluster = try readOptional { (reader) throws(WireError) in try reader.readClusterID() }
        let sender = ViewMessage.Sender(
            id: try readMemberID(), disk: StoreID(try readUInt64()), address: try readAddress())
        let number = try readVarint()
        let body = try readViewMessageBody()
        guard body.isConsistent(withViewNumber: number) else { throw .invalid("view number") }
        return ViewMessage(cluster: cluster, sender: sender, number: number, body: body)
    }

    private mutating func readViewMessageBody() throws(WireError) -> ViewMessage.Body {
        switch try readUInt8() {
        case 1: .prepare(try readBallot())
        case 2:
            .promise(
                try readBallot(),
                accepted: try readOptionalAcceptedView())
        case 3: .propose(try readBallot(), try readView())
        case 4: .accepted(try readBallot())
        case 5: .reject(try readBallot(), promised: try readBallot())
        case 6: .decided(try readView())
        case 7: .wantView
        case 8: .current(requester: try readGeneration(), isRunning: try readBool())
        default: throw .invalid("kind of view message")
        }
    }
}

extension ViewMessage.Body {
    /// The body's wire tag. A tag must never get a new meaning.
    fileprivate var tag: UInt8 {
        switch self {
        case .prepare: 1
        case .promise: 2
        case .propose: 3
        case .accepted: 4
        case .reject: 5
        case .decided: 6
        case .wantView: 7
        case .current: 8
        }
    }

    /// Returns whether the cluster view in this message body, if there is one, matches the message's view number.
    ///
    /// A decided view must have exactly that number. A proposed or accepted view may have a higher number, because a
    /// view that is forced during cluster recovery can skip numbers.
    fileprivate func isConsistent(withViewNumber number: UInt64) -> Bool {
        switch self {
        case .decided(let view): view.number == number
        case .propose(_, let view): view.number >= number
        case .promise(_, let accepted): accepted?.view.number ?? number >= number
        case .prepare, .accepted, .reject, .wantView, .current: true
        }
    }
}
