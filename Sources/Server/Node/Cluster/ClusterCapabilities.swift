import ApusEventLoop
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import Synchronization

/// The zones and feature levels of other nodes, and the task types and queues that they and workers serve. Callable from
/// any thread.
final class ClusterCapabilities: Sendable {
    private struct Announcement {
        var process: NodeID
        var types: NameSet
        var queues: NameSet
        var zone: String?
        var featureLevel: UInt64
    }

    /// The number of processes of one name whose announcements are kept. A replaced process can connect after its
    /// successor, which announces itself only once per connection.
    private static let processesPerName = 4

    private struct State {
        /// The task types and queues that each peer runs. An entry is kept for a day after the peer goes down, so that
        /// tasks of its types are still accepted while it is expected to return.
        var peers = BoundedTable<NodeName, [Announcement]>(
            "task_types_of_nodes", limit: 4 * Limits.members, age: .seconds(86_400), whenFull: .dropOldest)
        var announcementCount = 0
        /// The union of all types in `peers`.
        var typesOfOthers: NameSet = []  // Bound: at most one entry per task type in `peers`.
        var typesOfWorkers: Set<String> = []  // Bound: at most `Limits.workerTypes` entries.

        mutating func recomputePeerTaskTypes(at now: Instant) {
            typesOfOthers = NameSet(peers.unexpiredEntries(at: now).flatMap { $0.value.last?.types ?? [] })
        }
    }

    private let clock: any Scheduler
    private let state = Mutex(State())

    init(clock: any Scheduler) { self.clock = clock }

    /// The task types that any other node runs, or ran within the last day.
    var taskTypesOfOthers: NameSet { state.withLock { $0.typesOfOthers } }

    /// The task types that workers serve or recently served.
    var taskTypesOfWorkers: Set<String> {
        get { state.withLock { $0.typesOfWorkers } }
        set { state.withLock { $0.typesOfWorkers = newValue } }
    }

    /// Returns whether this is a built-in type for which an application has its own handler.
    func isReplaced(_ type: String) -> Bool {
        state.withLock { $0.typesOfWorkers.contains(type) } && TaskSpec.builtinTypes.contains(type)
    }

    /// Returns the task types that a process has advertised, or nil if it has not advertised any yet.
    func taskTypes(of peer: NodeID) -> NameSet? { announcement(of: peer)?.types }

    /// Returns the queues that a process has advertised. Empty means all queues.
    func queues(of peer: NodeID) -> NameSet { announcement(of: peer)?.queues ?? [] }

    func featureLevel(of peer: NodeID) -> UInt64? { announcement(of: peer)?.featureLevel }

    func zoneAnnouncement(of peer: NodeID) -> ZoneAnnouncement {
        announcement(of: peer).map { .announced($0.zone) } ?? .pending
    }

    private func announcement(of peer: NodeID) -> Announcement? {
        state.withLock { [now = clock.now] in $0.peers.value(of: peer.name, at: now)?.last { $0.process == peer } }
    }

    func lastZone(of name: NodeName) -> String? {
        state.withLock { [now = clock.now] in $0.peers.value(of: name, at: now)?.last?.zone }
    }

    /// A counter that increases with every announcement.
    var announcementCount: Int { state.withLock { $0.announcementCount } }

    func record(_ announced: NodeCapabilities, of peer: NodeID) {
        let announcement = Announcement(
            process: peer, types: NameSet(Set(announced.types)), queues: NameSet(announced.queues),
            zone: announced.zone == "" ? nil : announced.zone, featureLevel: announced.featureLevel)
        state.withLock { [now = clock.now] state in
            var announcements = state.peers.value(of: peer.name, at: now)?.filter { $0.process != peer } ?? []
            announcements.append(announcement)
            state.peers.set(peer.name, to: announcements.suffix(Self.processesPerName), at: now)
            state.announcementCount += 1
            state.recomputePeerTaskTypes(at: now)
        }
    }

    /// Removes the task types of nodes that have been gone for a day.
    ///
    /// - Parameter connectedNodes: The nodes that are still connected. Their entries are renewed so that they do not
    ///   expire, because a node advertises its task types only once per connection.
    func expireDepartedNodes(except connectedNodes: [NodeName]) {
        state.withLock { [now = clock.now] state in
            for name in connectedNodes { state.peers.resetExpiry(of: name, at: now) }
            state.peers.removeExpired(at: now)
            state.recomputePeerTaskTypes(at: now)
        }
    }

    var tableStats: TableStats { state.withLock { [now = clock.now] in $0.peers.stats(at: now) } }
}
