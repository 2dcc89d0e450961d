import ApusPrimitives
import ApusTaskLedger

/// A simulated node: the production state machines, and the state that a real process keeps around them.
final class SimulatedNode {
    let name: NodeName
    var generation: UInt64 = 0
    var store = StoreID(0)
    /// Incremented on every start, so that events scheduled by an earlier process are ignored.
    var process = 0
    var isUp = false
    /// Whether gossip wrongly reports this live node as dead.
    var isSuspected = false
    var isDraining = false
    /// The time at which gossip detects this node's crash.
    var goneAt = Instant.zero
    var owner: TaskOwner
    var replicas: [LedgerID: Replica] = [:]
    var holder: LeaseHolder
    var view: SimulatedView?
    var offers: Set<LedgerID> = []
    /// The end of the fencing delay of each inherited ledger.
    var fencingDeadlines: [LedgerID: Instant] = [:]
    var effects: [OwnerEffect] = []
    /// Unacknowledged grants by request number. A grant fails if its link breaks.
    var grantsInFlight: [UInt64: (to: NodeName, attempts: [AttemptID])] = [:]

    /// The journal, which survives restarts. A crash may lose unsynced records.
    var journal = SimulatedJournal()
    /// The durability marks that were last requested from the journal.
    var lastDurabilityMarks: [DurabilityMark] = []
    /// Replies to adoption offers, by request number, to send once the adopted entries are committed.
    var adoptions: [UInt64: () -> Void] = [:]

    static let slots = 2

    init(name: NodeName) {
        self.name = name
        owner = TaskOwner(
            me: NodeID(name: name, generation: Generation(0)), settings: TaskOwner.Settings(slots: Self.slots), seed: 0)
        holder = LeaseHolder(slots: Self.slots)
    }

    var id: NodeID { NodeID(name: name, generation: Generation(generation)) }
    var replica: StoreHolder { StoreHolder(name: name, store: store) }

    /// Starts a new process. Recovers the replicas from the journal, unless `store` has changed, which simulates a lost
    /// disk.
    func start(generation: UInt64, store: StoreID, seed: UInt64) {
        process += 1
        self.generation = generation
        if store != self.store { journal = SimulatedJournal() }
        self.store = store
        isUp = true
        isSuspected = false
        isDraining = false
        var settings = TaskOwner.Settings(slots: Self.slots)
        // A tiny step size makes a few tasks exercise the same incremental code as a million tasks.
        settings.tasksPerSlice = Int(seed % 5) + 1
        owner = TaskOwner(me: id, settings: settings, seed: seed)
        holder = LeaseHolder(slots: Self.slots)
        replicas = [:]
        for copy in journal.recoverCopies() { replicas[copy.id] = Replica(recovered: copy) }
        view = nil
        offers = Set(replicas.keys)
        effects = []
        grantsInFlight = [:]
        lastDurabilityMarks = []
        fencingDeadlines = [:]
        adoptions = [:]
    }

    /// Returns this node's copy of a ledger, whether the node is its primary or another replica.
    func copy(of ledger: LedgerID) -> LedgerCopy? { owner.ledgerCopy(of: ledger) ?? replicas[ledger]?.copy }
}

/// A message between simulated nodes.
enum SimulatedMessage {
    case append(AppendRequest, epoch: UInt32)
    case copy(CopyRequest, epoch: UInt32)
    case reply(LedgerID, ReplicaReply, epoch: UInt32)
    case steal(StealRequest)
    case grant([Assignment], request: UInt64)
    case granted(request: UInt64)
    case started([AttemptID])
    case report([AttemptReport])
    case settled([AttemptID])
    case stop(AttemptID)
    case verifyLeases([AttemptID])
    case leasesVerified([AttemptID], missing: [AttemptID])
    case offer(OfferRequest)
    case offered(LedgerID)
}

/// An in-memory journal whose records become durable only when synced.
struct SimulatedJournal {
    enum Item {
        case record(JournalRecord)
        case snapshotBegan
        case snapshotEnded
    }

    private(set) var items: [Item] = []
    /// The position of `items[0]`. Earlier items were superseded by a snapshot.
    private var firstPosition = 0
    private(set) var synced = 0
    private var waiting: [(upTo: Int, done: () -> Void)] = []
    var snapshot: SnapshotWriter?
    /// The error from replaying a record that is inconsistent with earlier records. Nil if replay succeeded.
    private(set) var corruption: String?

    var endPosition: Int { firstPosition + items.count }

    mutating func write(_ records: [JournalRecord]) { items += records.map(Item.record) }

    mutating func beginSnapshot() {
        items.append(.snapshotBegan)
        snapshot = SnapshotWriter()
    }

    mutating func endSnapshot() {
        items.append(.snapshotEnded)
        snapshot = nil
    }

    mutating func whenDurable(_ done: @escaping () -> Void) { waiting.append((endPosition, done)) }

    /// Marks items up to `position` as durable, and returns the callbacks that were waiting for them.
    mutating func sync(upTo position: Int) -> [() -> Void] {
        synced = max(synced, min(position, endPosition))
        let ready = waiting.prefix { $0.upTo <= synced }.map(\.done)
        waiting.removeFirst(ready.count)
        discardSupersededItems()
        return ready
    }

    /// Discards the items that precede the latest durable snapshot.
    private mutating func discardSupersededItems() {
        let durable = items.prefix(synced - firstPosition)
        guard let end = durable.lastIndex(where: { if case .snapshotEnded = $0 { true } else { false } }),
            let begin = durable[..<end].lastIndex(where: { if case .snapshotBegan = $0 { true } else { false } }),
            begin > 0
        else { return }
        items.removeFirst(begin)
        firstPosition += begin
    }

    /// Simulates a crash that keeps only the first `unsynced` of the unsynced items.
    mutating func crash(keeping unsynced: Int) {
        items.removeLast(endPosition - min(endPosition, synced + unsynced))
        synced = endPosition
        waiting = []
        snapshot = nil
    }

    mutating func recoverCopies() -> [LedgerCopy] {
        var stored = StoredLedgers()
        do throws(StoredLedgers.Corruption) {
            for item in items {
                switch item {
                case .record(let record): try stored.apply(record)
                case .snapshotBegan: stored.handleSnapshotStart()
                case .snapshotEnded: stored.handleSnapshotEnd()
                }
            }
        } catch {
            corruption = "\(error)"
        }
        return stored.copies
    }
}
