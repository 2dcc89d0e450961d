import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews

/// What is true of the cluster, as somebody sees it who sees everything: the newest view, which disks are whole, who has been
/// in trouble. Faults ask it how far they may go, checkers whom to excuse.
///
/// A listed replica is *good* if the node's disk still has the store that the view names, and lost nothing that may have been
/// committed. A loss of power without syncs harms a copy until it is seen to hold all that is committed; if it takes over
/// before that, nobody can know what it lacks.
///
/// `@unchecked`: only touched by the world's thread.
final class GroundTruth: @unchecked Sendable {
    /// What is known of one machine.
    struct Machine {
        /// Of its last process; nil while the disk is empty.
        var profile: MemberProfile?
        var identity: NodeID?
        /// The view that it was in when it was looked at last.
        var installedView: View?
        /// When it was first seen with that view.
        var installedAt = Instant.zero
        /// Copies that may lack what was committed, since the power went.
        var damagedLedgers: Set<LedgerID> = []
        /// When its disk lost something.
        var lastLoss: Instant?
        /// It was told to leave, and is not to be started again for now.
        var isOutOfService = false
        /// Since when another machine has its name and its place.
        var replacedAt: Instant?
        var isReplaced: Bool { replacedAt != nil }
        /// Troubles that are under way, and when the last one ended.
        var activeFaults = 0
        var lastFaultEnd: Instant?
        /// Of its disk: a node may end on account of it.
        var activeDiskFaults = 0
        var lastDiskFaultEnd: Instant?
        /// The start that has seen a bit flipped in what was durable.
        var hasCorruptJournal = false
    }

    let world: World
    var machines: [Machine] = []
    private(set) var view: View?
    private(set) var viewSince = Instant.zero
    /// Contents by number.
    private var digests: [UInt64: UInt64] = [:]
    /// Lives that a view has removed.
    private(set) var removedMembers: Set<NodeID> = []
    private(set) var viewCount = 0
    private var abandonedClusters: Set<ClusterID> = []
    private(set) var failoverCount = 0
    /// Ledgers of which every listed copy was destroyed, and when: what was acknowledged before may be gone.
    private(set) var exemptLedgers: [LedgerID: Instant] = [:]
    /// Ledgers a copy of which was harmed by a loss of power, and when the last time.
    private(set) var damagedLedgers: [LedgerID: Instant] = [:]
    private var names: [NodeName: Int] = [:]

    /// Faults may destroy what cannot be made up for.
    private let allowsDataLoss: Bool

    init(_ world: World, allowsDataLoss: Bool) {
        self.world = world
        self.allowsDataLoss = allowsDataLoss
        trackNewNodes()
    }

    /// Nodes that were added.
    func trackNewNodes() {
        for node in world.nodes.dropFirst(machines.count) {
            names[node.name] = node.index
            machines.append(Machine())
        }
    }

    func nodeIndex(named name: NodeName) -> Int? { names[name] }

    /// Who serves the ledger of a task by the newest view.
    func owner(of id: TaskID) -> Int? {
        (view?.ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag }?.primary.name).flatMap { names[$0] }
    }

    // MARK: Names

    /// Another machine is to have its name.
    func recordReplacement(of node: Int) {
        recordStoreLoss(of: node, votes: true)
        machines[node].isOutOfService = true
        machines[node].replacedAt = world.now
    }

    /// A namesake of the node has its name now. That is right unless it took the name back from one that worked all the time.
    ///
    /// - Returns: whether it is right.
    @discardableResult
    func transferName(of node: Int, to successor: Int? = nil) -> Bool {
        let name = world.nodes[node].name
        let namesake = world.nodes.last { $0.name == name && $0.index != node && $0.isUp }
        guard let successor = successor ?? namesake?.index, let since = machines[successor].replacedAt else {
            return false
        }
        // With an empty disk it is a later start, and knows of no earlier one.
        let isLater = successor > node || machines[successor].lastLoss.map { $0 > since } ?? false
        let wasAbsent =
            machines[node].isOutOfService || machines[node].installedView == nil
            || wasAffectedByFault(node, since: since)
            || mayExitOnDiskFault(node, since: since)
        guard isLater || wasAbsent else { return false }
        names[name] = successor
        machines[successor].isOutOfService = false
        machines[successor].replacedAt = nil
        recordReplacement(of: node)
        return true
    }

    private func updateNames(in view: View) {
        for member in view.members where self.view?.member(member.id) == nil {
            guard let holder = names[member.id.name], world.nodes[holder].peer != member.profile.peer,
                let successor = world.nodes.first(where: { $0.peer == member.profile.peer })
            else { continue }
            transferName(of: holder, to: successor.index)
        }
    }

    // MARK: Views

    /// - Returns: a violation if this number had another content.
    func recordView(_ view: View, at node: Int) -> Violation? {
        guard !abandonedClusters.contains(view.cluster) else { return nil }
        if let old = self.view, old.cluster != view.cluster, allowsDataLoss {
            // Every disk that knew of the old one was destroyed, or so it seemed to those that were left.
            abandonedClusters.insert(old.cluster)
            for ledger in old.ledgers + view.ledgers { exemptFromChecks(ledger.id) }
            digests = [:]
            self.view = nil
        }
        if let known = digests[view.number] {
            guard known != view.digest else { return nil }
            return Violation(
                .conflictingViews, "node \(node) has another view \(view.number) than others had", at: world.now)
        }
        digests[view.number] = view.digest
        if let newest = self.view, newest.number >= view.number + Limits.forcedJump {
            // Those that a forced view left behind came back where they did not meet who had forced it, and went on: what both
            // have committed since is merged when they meet (`ForcedViews`).
            for ledger in newest.ledgers + view.ledgers { exemptFromChecks(ledger.id) }
            isDivided = true
        }
        guard view.number > self.view?.number ?? 0 else { return nil }
        viewCount += 1
        updateNames(in: view)
        if let old = self.view {
            for member in old.members where view.member(member.id) == nil { removedMembers.insert(member.id) }
            // Taken over by a copy that lacked something, and drained, before anybody looked.
            for ledger in old.ledgers where view.ledger(ledger.id) == nil {
                if ledger.replicas.contains(where: { !isIntact($0, of: ledger.id) }) { exemptFromChecks(ledger.id) }
            }
            for ledger in view.ledgers {
                guard let before = old.ledger(ledger.id), before.term != ledger.term else { continue }
                failoverCount += 1
                if !isIntact(ledger.primary, of: ledger.id) { exemptFromChecks(ledger.id) }
                // Another one had it in between, before anybody looked.
                if ledger.term.rawValue > before.term.rawValue + 1,
                    !before.replicas.allSatisfy({ isIntact($0, of: ledger.id) })
                {
                    exemptFromChecks(ledger.id)
                }
                // A view that a minority has forced may follow an older one, and bring back copies that this one had released:
                // what was committed without them is offered to them later, and adopted.
                let isForced = view.number - old.number >= Limits.forcedJump
                if isForced, !ledger.replicas.allSatisfy(before.replicas.contains) { exemptFromChecks(ledger.id) }
            }
        }
        self.view = view
        viewSince = world.now
        exemptLostLedgers()
        let applied = view.settings.applied.map(\.id)
        guard Set(applied).count == applied.count else {
            return Violation(
                .settingsTwice, "view \(view.number) has made the changes \(applied)", at: world.now)
        }
        return nil
    }

    /// There is a forced view, and somebody goes on with those before it.
    private var isDivided = false

    /// As long as some go on without the others, what both commit is not one history.
    func exemptDivergedLedgers() {
        guard isDivided, let view else { return }
        let behind = world.nodes.compactMap { node in node.isUp ? machines[node.index].installedView : nil }
            .filter { $0.number + Limits.forcedJump <= view.number }
        for ledger in view.ledgers + behind.flatMap(\.ledgers) { exemptFromChecks(ledger.id) }
        isDivided = !behind.isEmpty
    }

    // MARK: Copies

    func isIntact(_ replica: StoreHolder, of ledger: LedgerID) -> Bool {
        guard let index = names[replica.name] else { return false }
        // One that was never looked at has lost nothing yet.
        if let profile = machines[index].profile, profile.store != replica.store { return false }
        return !machines[index].damagedLedgers.contains(ledger)
    }

    /// Ledgers that would have no good copy left without this node's.
    func ledgersWithLastIntactReplica(at node: Int) -> [LedgerID] {
        guard let view else { return [] }
        let name = world.nodes[node].name
        return view.ledgers.filter { ledger in
            let good = ledger.replicas.filter { isIntact($0, of: ledger.id) }
            return !good.isEmpty && good.allSatisfy { $0.name == name }
        }.map(\.id)
    }

    /// Whether the voters that are left are a majority without this node's vote.
    func hasQuorumWithout(_ node: Int) -> Bool {
        guard let view else { return false }
        let name = world.nodes[node].name
        // Those who have decided the newest view may be the only ones that know it, though others vote from then on.
        let informed = view.voters.count { voter in
            voter.name != name && names[voter.name].flatMap { machines[$0].installedView?.number } ?? 0 >= view.number
        }
        guard informed >= view.majority else { return false }
        guard view.voters.contains(where: { $0.name == name }) else { return true }
        if view.voters.count(where: { hasVote($0) && $0.name != name }) >= view.majority { return true }
        // Of two either goes on alone if it sees the other end. One that comes back later to a wiped disk cannot know what was
        // decided with the old one: that takes an operator.
        return false
    }

    /// Whether, without a registry, most of the seeds would still know that there is a cluster. If not, they would begin
    /// another one, as at the very first start; which of the two is meant only a person can say.
    func seedsKnowCluster(without node: Int) -> Bool {
        let seeds = min(3, world.settings.nodes)
        guard !world.settings.hasRedis, node < seeds else { return true }
        return (0..<seeds).count { $0 == node || machines[$0].installedView == nil } <= seeds / 2
    }

    /// Whether the registry, if there is one, names the cluster to a node that looks for one. If it does not, and no member
    /// comes to say so before somebody with an empty disk asks, there will be a second cluster of the same name: as above.
    var isClusterRegistered: Bool { view == nil || world.redis.map { $0.cluster != nil } ?? true }

    /// Whether no node would begin a cluster if the registry forgot this one.
    var allNodesKnowCluster: Bool { view == nil || machines.allSatisfy { $0.installedView != nil } }

    private func hasVote(_ voter: StoreHolder) -> Bool {
        names[voter.name].map { machines[$0].profile?.disk ?? voter.store == voter.store } ?? false
    }

    /// Every member's disk is lost: a node that is no member may know the view, and cannot go on with it.
    var hasLostAllMembers: Bool {
        view?.members.allSatisfy { !hasVote(StoreHolder(name: $0.id.name, store: $0.profile.disk)) } ?? false
    }

    /// Too many voters have lost their disks: no view can ever change again.
    var hasLostQuorum: Bool {
        guard let view else { return false }
        return view.voters.count(where: hasVote) < view.majority
    }

    /// The node's store, and with `votes` its vote, is no more.
    func recordStoreLoss(of node: Int, votes: Bool) {
        machines[node].profile?.store = StoreID(0)
        if votes {
            machines[node].profile?.disk = StoreID(0)
            machines[node].installedView = nil
        }
        machines[node].damagedLedgers = []
        machines[node].lastLoss = world.now
        exemptLostLedgers()
    }

    /// What the node had not synced is gone, though it may have been told to be durable.
    func recordUnsyncedDataLoss(of node: Int) {
        guard let view else { return }
        let name = world.nodes[node].name
        machines[node].lastLoss = world.now
        for ledger in view.ledgers {
            // What no view lists it for may be on its way into one: the node was a learner.
            machines[node].damagedLedgers.insert(ledger.id)
            if ledger.replicas.contains(where: { $0.name == name }) { damagedLedgers[ledger.id] = world.now }
        }
        exemptLostLedgers()
    }

    /// Whether a machine of that name has lost something of its disk, or its place.
    func hasRecentDataLoss(_ name: NodeName) -> Bool {
        zip(world.nodes, machines).contains { node, machine in
            node.name == name && machine.lastLoss.map { world.now - $0 <= .seconds(30) } ?? false
        }
    }

    func markIntact(_ ledger: LedgerID, at node: Int) { machines[node].damagedLedgers.remove(ledger) }

    private func exemptLostLedgers() {
        guard let view else { return }
        for ledger in view.ledgers where !ledger.replicas.contains(where: { isIntact($0, of: ledger.id) }) {
            exemptFromChecks(ledger.id)
        }
    }

    /// An operator goes on with a view that others have followed, since who decided that has lost its disk: what was committed
    /// in those later views is given up.
    func recordRollback(to older: View) {
        guard let view, older.number < view.number else { return }
        for ledger in Set((view.ledgers + older.ledgers).map(\.id)).sorted() { exemptFromChecks(ledger) }
    }

    /// An operator goes on without them. Their tasks are there again once a copy is, but not before.
    func recordAbandonedLedgers(_ ledgers: [LedgerID]) { for ledger in ledgers { exemptFromChecks(ledger) } }

    /// Until when what was decided may have been lost.
    var exemptUntil: Instant? { exemptLedgers.values.max().map { $0 + .seconds(1) } }

    private func exemptFromChecks(_ ledger: LedgerID) {
        exemptLedgers[ledger] = world.now
        // The next copy that serves it is what counts now.
        for index in machines.indices { machines[index].damagedLedgers.remove(ledger) }
    }

    // MARK: Clocks

    /// Until when a firewall has refused in the name of living processes: that is taken for proof of their end, as long as only
    /// starts of tasks that may start twice depend on it (rule R3).
    var firewallRejectsUntil: Instant?

    /// Whether an earlier primary may be wrongly taken for ended.
    var mayHaveFalseExitProof: Bool { firewallRejectsUntil.map { world.now < $0 + .seconds(5) } ?? false }

    /// How far any node's wall clock was ever seen to be from one that is right.
    private(set) var clockError = Duration.zero

    func updateClockError() { for node in world.nodes { clockError = max(clockError, node.clock.wallError) } }

    // MARK: Troubles

    func recordFaultStart(_ nodes: [Int]) { for node in nodes { machines[node].activeFaults += 1 } }

    func recordFaultEnd(_ nodes: [Int]) {
        for node in nodes {
            machines[node].activeFaults -= 1
            machines[node].lastFaultEnd = world.now
        }
    }

    /// No fault is under way, but for those of nodes that are down for good.
    var hasNoActiveFault: Bool { machines.allSatisfy { $0.activeFaults == 0 || $0.isOutOfService } }

    /// Without a fault the network loses nothing, and costs nobody a permit or a lease.
    var isNetworkReliable: Bool {
        let path = world.settings.network.path
        return path.loss == 0 && path.jitter < .milliseconds(200)
    }

    /// All nodes have been up, well, and in one view since then.
    func isFaultFree(since: Instant) -> Bool {
        guard isNetworkReliable else { return false }
        return world.nodes.allSatisfy { node in
            let machine = machines[node.index]
            return node.isUp && !node.isPaused && !wasAffectedByFault(node.index, since: since)
                && machine.installedView?.number == view?.number && machine.installedAt + .seconds(10) < since
        }
    }

    /// Whether anything has happened to the node, or to what connects it, since then, or shortly before.
    func wasAffectedByFault(_ node: Int, since: Instant) -> Bool {
        let machine = machines[node]
        return machine.activeFaults > 0 || machine.lastFaultEnd.map { $0 + .seconds(10) > since } ?? false
    }

    /// Whether its process may end by itself, or may have since then.
    func mayExitOnDiskFault(_ node: Int, since: Instant? = nil) -> Bool {
        let machine = machines[node]
        // A process that was stopped meanwhile hears of it when it goes on.
        return machine.activeDiskFaults > 0
            || machine.lastDiskFaultEnd.map { $0 + .seconds(40) > since ?? world.now } ?? false
    }
}
