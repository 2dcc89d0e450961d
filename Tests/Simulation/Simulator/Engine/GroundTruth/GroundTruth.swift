import ApusNodeCore
import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// The true state of the cluster as an omniscient observer sees it: the newest view, the intact disks, and the nodes
/// affected by faults. The fault injector uses this state to limit damage, and the checkers use it to decide what is
/// exempt from checks.
///
/// A listed replica is *intact* if the node's disk still has the store that the view names, and has lost nothing that
/// may have been committed. Damage to the journal, or a power loss without syncs, ends that state until the replica
/// is seen to hold every committed entry. A ledger becomes *exempt* only if a fault hits its last intact replica, or an
/// operator forces a view. What the cluster decides after a fault never makes a ledger exempt.
///
/// `@unchecked`: used only on the simulation thread.
final class GroundTruth: @unchecked Sendable {
    /// The true state of one machine.
    struct Machine {
        /// The profile of the machine's latest process. Nil until the node is first inspected.
        var profile: MemberProfile?
        var identity: NodeID?
        /// The view that the node had at the last inspection. Nil if no view was seen yet, or the node has lost its
        /// disk since.
        var installedView: View?
        /// The time at which `installedView` was first seen on the node.
        var installedAt = Instant.zero
        /// The ledgers whose replicas on this machine may lack committed entries, each with the generation of the last
        /// process that ran before the damage.
        var damagedLedgers: [LedgerID: Generation] = [:]
        /// The time at which the disk last lost data. Nil if it never has.
        var lastLoss: Instant?
        /// Whether the node has left or was replaced, and must not be restarted for now.
        var isOutOfService = false
        /// The time at which another machine took this node's name. Nil if the node has not been replaced.
        var replacedAt: Instant?
        var isReplaced: Bool { replacedAt != nil }
        /// The number of faults that currently affect the node or its links.
        var activeFaults = 0
        var lastFaultEnd: Instant?
        /// The number of active disk faults, which may make the node exit.
        var activeDiskFaults = 0
        var lastDiskFaultEnd: Instant?
        /// The files that were damaged since the node was last seen running.
        var damagedFiles: Set<String> = []
        /// The journal segments that decayed under a running node, which may have kept payloads only there.
        var decayedSegments: Set<String> = []  // Bound: one entry per fault of the plan.
        /// Whether the data directory was ever replaced with an older copy.
        var wasSetBack = false
    }

    let world: World
    var machines: [Machine] = []
    private(set) var view: View?
    private(set) var viewSince = Instant.zero
    /// Called when a newer view replaces `view`.
    var viewObserver: (_ old: View, _ new: View) -> Void = { _, _ in }
    /// The digest of each view, by view number.
    private var digests: [UInt64: UInt64] = [:]
    /// The IDs of the members that a view change has removed from the cluster.
    private(set) var removedMembers: Set<NodeID> = []
    private(set) var viewCount = 0
    private var abandonedClusters: Set<ClusterID> = []
    private(set) var failoverCount = 0
    /// The ledgers that have lost all listed replicas, with the time of the loss. Tasks acknowledged before that time
    /// may be lost.
    private(set) var exemptLedgers: [LedgerID: Instant] = [:]
    /// The views that nodes have written to their disks since the last inspection, which would miss a short-lived view.
    private var storedViews: [(view: View, node: Int)] = []
    /// Whether an operator has asked for a forced view.
    private(set) var hasOperatorForcedView = false
    private var names: [NodeName: Int] = [:]
    private(set) var appliedExemptions: Set<Exemption> = []

    /// Whether the plan allows faults that cause unrecoverable data loss.
    private let allowsDataLoss: Bool

    init(_ world: World, allowsDataLoss: Bool) {
        self.world = world
        self.allowsDataLoss = allowsDataLoss
        trackNewNodes()
    }

    /// Adds an entry for each node that was added to the world since the last call.
    func trackNewNodes() {
        for node in world.nodes.dropFirst(machines.count) {
            names[node.name] = node.index
            machines.append(Machine())
            node.disk.renameObserver = { [weak self, index = node.index] name, bytes in
                // Dropped: a decoding error, which only a damaged write causes.
                guard name == StoredNode.viewFile, let view = try? VoterRecord(fileBytes: bytes).view else { return }
                self?.storedViews.append((view, index))
            }
        }
    }

    func nodeIndex(named name: NodeName) -> Int? { names[name] }

    /// A replaced machine that returns is still the voter until a view has replaced it.
    func nodeIndex(ofVoter voter: StoreHolder) -> Int? {
        let running = world.nodes.first { $0.name == voter.name && $0.inspect { $0.profile.disk } == voter.store }
        return running?.index ?? names[voter.name]
    }

    /// Returns the index of the node that is the primary of the task's ledger in the newest view, or nil if that view
    /// has no such ledger.
    func ownerNodeIndex(of id: TaskID) -> Int? {
        (view?.ledgers.first { TaskID.tag(of: $0.id) == id.ledgerTag }?.primary.name).flatMap { names[$0] }
    }

    /// Returns `condition`, and records that the exemption has applied in this run if it is true.
    @discardableResult func applies(_ exemption: Exemption, if condition: Bool = true) -> Bool {
        if condition { appliedExemptions.insert(exemption) }
        return condition
    }

    // MARK: Node names

    /// Records that another machine takes over this node's name.
    func recordReplacement(ofNode node: Int) {
        // The replaced machine keeps its disk, and with it any damage.
        let damage = (machines[node].damagedLedgers, machines[node].decayedSegments)
        recordStoreLoss(onNode: node, includingVoterState: true)
        (machines[node].damagedLedgers, machines[node].decayedSegments) = damage
        machines[node].isOutOfService = true
        machines[node].replacedAt = world.now
    }

    /// Records that a replaced machine has returned and taken its node name back from `node`. The transfer is invalid
    /// if `node` is the newer of the two machines, is a member and has run without faults since the replacement.
    ///
    /// - Parameter successor: The machine that takes the name, or nil to use another running machine with the same
    ///   name.
    /// - Returns: Whether the transfer is valid and was recorded.
    @discardableResult
    func tryTransferNodeName(fromNode node: Int, to successor: Int? = nil) -> Bool {
        let name = world.nodes[node].name
        let namesake = world.nodes.last { $0.name == name && $0.index != node && $0.isUp }
        guard let successor = successor ?? namesake?.index, let since = machines[successor].replacedAt else {
            return false
        }
        // Determine whether `successor` is the newer of the two machines with this name. A machine that returns with an
        // empty disk counts as newer, because it has no record of its earlier start.
        let isLater = successor > node || machines[successor].lastLoss.map { $0 > since } ?? false
        let wasAbsent =
            machines[node].isOutOfService || machines[node].installedView == nil
            || view?.member(name) == nil || wasAffectedByFault(node, since: since)
            || mayExitOnDiskFault(node, since: since)
        guard isLater || wasAbsent else { return false }
        names[name] = successor
        machines[successor].isOutOfService = false
        machines[successor].replacedAt = nil
        recordReplacement(ofNode: node)
        return true
    }

    private func recordNodeNameTransfers(in view: View) {
        for member in view.members where self.view?.member(member.id) == nil {
            guard let holder = names[member.id.name], world.nodes[holder].peer != member.profile.peer,
                let successor = world.nodes.first(where: { $0.peer == member.profile.peer })
            else { continue }
            tryTransferNodeName(fromNode: holder, to: successor.index)
        }
    }

    // MARK: Views

    /// Records the views that nodes have stored since the last call, and returns the first violation.
    func recordStoredViews() -> Violation? {
        defer { storedViews = [] }
        for (view, node) in storedViews {
            if let violation = recordView(view, installedOnNode: node) { return violation }
        }
        return nil
    }

    /// Records a view that a node has installed.
    /// - Returns: A violation if another view had the same number, the view was forced without an operator, or it has
    ///   applied a settings change twice.
    func recordView(_ view: View, installedOnNode node: Int) -> Violation? {
        guard !abandonedClusters.contains(view.cluster) else { return nil }
        if let old = self.view, old.cluster != view.cluster, allowsDataLoss {
            // A new cluster was founded, because every disk that knew the old cluster was destroyed or appeared to be.
            abandonedClusters.insert(old.cluster)
            // A node whose `view` an operator has reset founds the cluster with the number of a forced view.
            if view.number >= Limits.forcedJump { hasOperatorForcedView = true }
            for ledger in old.ledgers + view.ledgers { exemptFromChecks(ledger.id, as: .destroyedLedger) }
            digests = [:]
            self.view = nil
        }
        if let known = digests[view.number] {
            guard known != view.digest else { return nil }
            return Violation(
                .conflictingViews, "node \(node) has a view \(view.number) that differs from that of other nodes",
                at: world.now)
        }
        digests[view.number] = view.digest
        guard view.number < Limits.forcedJump || hasOperatorForcedView else {
            return Violation(.conflictingViews, "node \(node) forced view \(view.number) by itself", at: world.now)
        }
        if let newest = self.view, newest.number >= view.number + Limits.forcedJump {
            // The cluster has split in two. An operator forced a view that excluded some nodes, and those nodes have
            // returned and chosen their own view. Exempt all ledgers from checks, because the two sides commit
            // different entries, which are merged only when the sides reconnect (`ForcedViews`).
            for ledger in newest.ledgers + view.ledgers { exemptFromChecks(ledger.id) }
            isDivided = true
        }
        guard view.number > self.view?.number ?? 0 else { return nil }
        viewCount += 1
        recordNodeNameTransfers(in: view)
        if let old = self.view {
            viewObserver(old, view)
            for member in old.members where view.member(member.id) == nil { removedMembers.insert(member.id) }
            for ledger in view.ledgers {
                guard let before = old.ledger(ledger.id), before.term != ledger.term else { continue }
                failoverCount += 1
                // Exempt the ledger from checks if a view forced by an operator gave it new replicas. A forced view may
                // be based on an outdated view, so those replicas may lack committed entries, which the cluster
                // recovers only later.
                let isForced = view.number - old.number >= Limits.forcedJump
                if isForced, !ledger.replicas.allSatisfy(before.replicas.contains) { exemptFromChecks(ledger.id) }
                // A forced view does not wait for an absent replica.
                if isForced, !isIntact(ledger.primary, of: ledger.id) { exemptFromChecks(ledger.id) }
            }
        }
        for ledger in view.ledgers where self.view?.ledger(ledger.id)?.replicas != ledger.replicas {
            if wasDestroyedWhileBeingDecided(ledger, in: view) {
                exemptFromChecks(ledger.id, as: .destroyedWhileDeciding)
            }
        }
        self.view = view
        viewSince = world.now
        let applied = view.settings.applied.map(\.id)
        guard Set(applied).count == applied.count else {
            return Violation(
                .settingsTwice, "view \(view.number) applied the changes \(applied)", at: world.now)
        }
        return nil
    }

    /// Whether an operator has forced a view while some nodes still use an older view.
    private var isDivided = false

    /// Exempts all ledgers while a forced view divides the cluster, because the two sides commit different histories.
    func exemptDivergedLedgersFromChecks() {
        guard isDivided, let view else { return }
        let behind = world.nodes.compactMap { node in node.isUp ? machines[node.index].installedView : nil }
            .filter { $0.number + Limits.forcedJump <= view.number }
        for ledger in view.ledgers + behind.flatMap(\.ledgers) { exemptFromChecks(ledger.id) }
        isDivided = !behind.isEmpty
    }

    // MARK: Replicas

    func isIntact(_ replica: StoreHolder, of ledger: LedgerID) -> Bool {
        guard let index = names[replica.name] else { return false }
        // The replica is lost if the machine now has a different data store. A machine that was never inspected has no
        // `profile`, and is assumed to still have its store.
        if let profile = machines[index].profile, profile.store != replica.store { return false }
        return machines[index].damagedLedgers[ledger] == nil
    }

    /// Returns whether the view was planned before a fault hit the last intact one of the replicas that it lists. Such
    /// a view still has the process that the fault has ended as a member.
    private func wasDestroyedWhileBeingDecided(_ ledger: LedgerAssignment, in view: View) -> Bool {
        guard !ledger.replicas.contains(where: { isIntact($0, of: ledger.id) }) else { return false }
        return view.members.contains { member in
            guard ledger.replicas.contains(member.replica), let index = names[member.id.name] else { return false }
            return machines[index].damagedLedgers[ledger.id].map { member.id.generation <= $0 } ?? true
        }
    }

    /// Returns the ledgers whose only intact replica is on this node.
    func ledgersWithLastIntactReplica(onNode node: Int) -> [LedgerID] {
        guard let view else { return [] }
        let name = world.nodes[node].name
        return view.ledgers.filter { ledger in
            let good = ledger.replicas.filter { isIntact($0, of: ledger.id) }
            return !good.isEmpty && good.allSatisfy { $0.name == name }
        }.map(\.id)
    }

    /// Returns whether a majority of the voters would still know the newest view if this node lost its disk.
    func hasQuorum(withoutNode node: Int) -> Bool {
        guard let view else { return false }
        let name = world.nodes[node].name
        // A survivor may be casting the votes of exited voters, which makes it the only voter.
        let runningVoters = view.voters.count { nodeIndex(ofVoter: $0).map { world.nodes[$0].isUp } ?? false }
        if world.nodes[node].isUp, runningVoters < view.majority { return false }
        // Count only the voters that have installed the newest view. A voter does not necessarily know that view,
        // because a different set of voters may have chosen it.
        let informed = view.voters.count { voter in
            voter.name != name && names[voter.name].flatMap { machines[$0].installedView?.number } ?? 0 >= view.number
        }
        guard informed >= view.majority else { return false }
        guard view.voters.contains(where: { $0.name == name }) else { return true }
        if view.voters.count(where: { hasVoterStateOnDisk($0) && $0.name != name }) >= view.majority { return true }
        // Return false even for a two-node cluster. There, a node continues alone only if it sees its peer exit. If the
        // node instead returns later and finds the peer's disk wiped, it cannot know what the peer had decided, and an
        // operator must intervene.
        return false
    }

    /// Returns whether a majority of the seed nodes would still know the cluster if this node lost its disk. If not,
    /// the seeds would create a second cluster, and only an operator could choose between the two. Always true if the
    /// cluster uses Redis.
    func doesSeedMajorityKnowCluster(withoutNode node: Int) -> Bool {
        let seeds = min(3, world.settings.nodes)
        guard !world.settings.hasRedis, node < seeds else { return true }
        return (0..<seeds).count { $0 == node || machines[$0].installedView == nil } <= seeds / 2
    }

    /// Whether Redis stores the cluster's ID. Also true if the simulation has no Redis, or no view exists yet.
    ///
    /// While Redis lacks the ID, a node that starts with an empty disk creates a second cluster of the same name,
    /// unless a member writes the ID back first.
    var isClusterRegistered: Bool { view == nil || world.redis.map { $0.cluster != nil } ?? true }

    /// Whether every node has seen a view, so that no node would create a new cluster if the registry lost its data.
    /// Also true before the first view exists.
    var allNodesKnowCluster: Bool { view == nil || machines.allSatisfy { $0.installedView != nil } }

    private func hasVoterStateOnDisk(_ voter: StoreHolder) -> Bool {
        names[voter.name].map { machines[$0].profile?.disk ?? voter.store == voter.store } ?? false
    }

    /// Whether every cluster member has lost its disk. The cluster is then lost, even if a node that is not a member
    /// still knows the view.
    var hasLostAllMembers: Bool {
        view?.members.allSatisfy { !hasVoterStateOnDisk(StoreHolder(name: $0.id.name, store: $0.profile.disk)) }
            ?? false
    }

    /// Whether so many voters have lost their disks that no new view can be chosen.
    var hasLostQuorum: Bool {
        guard let view else { return false }
        return view.voters.count(where: hasVoterStateOnDisk) < view.majority
    }

    /// Records that the node has lost its ledger replicas. If `includingVoterState` is true, the node has also lost the
    /// state with which it votes on views.
    func recordStoreLoss(onNode node: Int, includingVoterState: Bool) {
        machines[node].profile?.store = StoreID(0)
        if includingVoterState { recordPossibleVoteLoss(onNode: node) }
        machines[node].damagedLedgers = [:]
        // The new journal reuses the names of the old segments.
        machines[node].decayedSegments = []
        machines[node].lastLoss = world.now
        exemptLedgersWithoutIntactReplica(listing: node)
    }

    /// Stops counting the node as a voter until it is next seen running.
    func recordPossibleVoteLoss(onNode node: Int) {
        machines[node].profile?.disk = StoreID(0)
        machines[node].installedView = nil
        machines[node].lastLoss = world.now
    }

    /// Records that the node's journal may have lost entries that the node has reported as durable.
    func recordJournalDamage(onNode node: Int) {
        machines[node].lastLoss = world.now
        let generation = machines[node].identity?.generation ?? Generation(0)
        // Mark every ledger, even if the view does not list this node as a replica, because the node may have been
        // copying the ledger to become a replica.
        for ledger in view?.ledgers ?? [] where machines[node].damagedLedgers[ledger.id] == nil {
            machines[node].damagedLedgers[ledger.id] = generation
        }
        exemptLedgersWithoutIntactReplica(listing: node)
    }

    /// Records that the node's data directory was replaced with a copy from when the machine was in the state `earlier`.
    func recordRestoredCopy(onNode node: Int, takenOf earlier: Machine) {
        machines[node].wasSetBack = true
        machines[node].damagedFiles.formUnion(earlier.damagedFiles)
        recordJournalDamage(onNode: node)
        recordPossibleVoteLoss(onNode: node)
    }

    /// Records the identity of a running process.
    /// - Returns: A violation if the node has given up its store although no fault has damaged it.
    func recordProcess(_ identity: NodeID, profile: MemberProfile, onNode node: Int) -> Violation? {
        if let known = machines[node].profile?.store, known != profile.store, known != StoreID(0) {
            guard machines[node].lastLoss != nil else {
                return Violation(.replicaIncomplete, "node \(node) gave up its undamaged journal", at: world.now)
            }
            // The damage may have gone unnoticed until this start.
            recordStoreLoss(onNode: node, includingVoterState: false)
        }
        if machines[node].identity != identity { machines[node].damagedFiles = [] }
        (machines[node].identity, machines[node].profile) = (identity, profile)
        return nil
    }

    /// Returns whether a machine with this node name has lost data, or was replaced, in the last 30 s.
    func hasRecentDataLoss(onNodeNamed name: NodeName) -> Bool {
        zip(world.nodes, machines).contains { node, machine in
            node.name == name && machine.lastLoss.map { world.now - $0 <= .seconds(30) } ?? false
        }
    }

    func markReplicaIntact(of ledger: LedgerID, onNode node: Int) {
        guard machines[node].damagedLedgers[ledger] != nil,
            !machines[node].decayedSegments.contains(where: {
                world.nodes[node].disk.durableByteCount(ofFileNamed: $0) > 0
            })
        else { return }
        machines[node].damagedLedgers[ledger] = nil
    }

    private func exemptLedgersWithoutIntactReplica(listing node: Int) {
        for ledger in view?.ledgers ?? [] where ledger.hasReplica(on: world.nodes[node].name) {
            if !ledger.replicas.contains(where: { isIntact($0, of: ledger.id) }) {
                exemptFromChecks(ledger.id, as: .destroyedLedger)
            }
        }
    }

    /// Records that an operator forces the successor of a view. If there are later views, the nodes that chose them have
    /// lost their disks, and the entries that were committed in them are abandoned.
    func recordForcedRecovery(from olderView: View) {
        hasOperatorForcedView = true
        guard let view, olderView.number < view.number else { return }
        for ledger in Set((view.ledgers + olderView.ledgers).map(\.id)).sorted() { exemptFromChecks(ledger) }
    }

    /// Records that an operator has abandoned these ledgers with `apus recover --give-up`. Their tasks are missing
    /// until one of their replicas returns.
    func recordAbandonedLedgers(_ ledgers: [LedgerID]) {
        hasOperatorForcedView = true
        for ledger in ledgers { exemptFromChecks(ledger) }
    }

    /// The time up to which committed decisions may have been lost. Nil if no ledger is exempt.
    var exemptUntil: Instant? { exemptLedgers.values.max().map { $0 + .seconds(1) } }

    private func exemptFromChecks(_ ledger: LedgerID, as exemption: Exemption = .forcedView) {
        applies(exemption)
        exemptLedgers[ledger] = world.now
        // Stop counting the ledger's replicas as damaged. From now on, the contents of the ledger's next primary count
        // as correct.
        for index in machines.indices { machines[index].damagedLedgers[ledger] = nil }
    }

    // MARK: Clocks

    /// The time until which a firewall fault rejects packets sent to running processes. Nil if there has been no
    /// firewall fault.
    ///
    /// Nodes wrongly take such a rejection as proof that the target process has exited. A task may then start twice,
    /// which is allowed only if the task permits duplicates (rule R3).
    var firewallRejectsUntil: Instant?

    /// Whether a firewall may have made a live primary appear to have exited.
    var mayHaveFalseExitProof: Bool {
        applies(.falseExit, if: firewallRejectsUntil.map { world.now < $0 + .seconds(5) } ?? false)
    }

    /// The greatest observed difference between any node's wall clock and the true time.
    private(set) var clockError = Duration.zero

    /// The time of the latest jump of a wall clock, or nil if there was none.
    var lastClockJump: Instant?

    /// Returns whether a wait that began at `time` may have been shortened, because a node that restarts after a clock
    /// jump takes the jump for elapsed time.
    func mayHaveClockJumped(since time: Instant) -> Bool {
        applies(.clockJump, if: lastClockJump.map { $0 >= time } ?? false)
    }

    func recordMaxClockError() { for node in world.nodes { clockError = max(clockError, node.clock.wallError) } }

    // MARK: Memory

    /// Whether a node's ledgers have come close to its whole budget, at which point it drops logs and finished tasks.
    var wasMemoryCritical = false
    /// Whether a fault has kept Redis from storing results.
    var hadRedisFault = false
}
