import ApusHistory
import ApusPeers
import ApusPrimitives
import ApusViews
import ApusWire

/// Replicates the metrics history. After each minute and each view change, a node requests its peers' inventories and
/// fetches the segments that it lacks.
///
/// | Segments | Fetched from |
/// | --- | --- |
/// | of owners whose ledgers this node replicates | those owners |
/// | of this node, for example after it lost its disk | peers that share a ledger with it, and once from every peer |
/// | of nodes that are no longer members | peers that share a ledger with it, and once from every peer |
extension HistoryRecorder {
    struct ReplicationState {
        fileprivate var isDue = false
        fileprivate var isInProgress = false
        /// The processes whose inventory has been fetched at least once.
        fileprivate var contacted: Set<NodeID> = []  // Bound: one entry per member.
    }

    func scheduleReplication() {
        replication.isDue = true
        guard !replication.isInProgress, !isStopped else { return }
        replication.isInProgress = true
        _ = node.scheduler.schedule(after: Limits.historyCopyDelay) { [self] in
            replication.isDue = false
            let members = Set(node.view?.members.map(\.id) ?? []).subtracting([node.identity])
            replication.contacted.formIntersection(members)
            node.featureLevels.removeProcesses(notIn: members)
            let shared = node.view?.ledgers.filter { $0.isHeld(by: node.name) } ?? []
            let peersToQuery = members.filter { member in
                !replication.contacted.contains(member) || shared.contains { $0.isHeld(by: member.name) }
            }
            replicate(from: peersToQuery.sorted()[...])
        }
    }

    /// Replicates from the peers one at a time, so that no segment is fetched twice.
    private func replicate(from peers: ArraySlice<NodeID>) {
        guard !isStopped, let peer = peers.first, !node.ledgerWriter.isFull else {
            replication.isInProgress = false
            if replication.isDue { scheduleReplication() }
            return
        }
        let next: @Sendable () -> Void = { [self] in replicate(from: peers.dropFirst()) }
        node.featureLevels.checkSupport(peer.name, featureLevel: Limits.historyFeatureLevel) { [self] in
            if $0 { compareSegments(with: peer, then: next) } else { next() }
        }
    }

    private func compareSegments(with peer: NodeID, then next: @escaping @Sendable () -> Void) {
        let now = node.timestamp
        let week = HistoryQuery(
            from: now - .seconds(3600 * (Limits.quarterRetentionHours - 1)), until: now, step: .hour)
        node.rpc.call(.historySegments, week, at: peer, within: Limits.historyRequestTimeout) { [self] result in
            // Dropped: an unresponsive node is queried again within a minute, and other components report its absence.
            guard case .success(let inventory) = result else { return next() }
            replication.contacted.insert(peer)
            addAnnotations(inventory.annotations.all)
            let wanted = segmentsToFetch(of: inventory.files, at: peer.name)
            runJob(in: .history, Self.replicationRetryEffect) { [self] in
                try store.withLock { try $0.filesToFetch(from: wanted) }
            } done: { [self] in
                fetchSegments(($0 ?? [])[...], from: peer, then: next)
            }
        }
    }

    private func segmentsToFetch(of files: [HistorySegmentFile], at peer: NodeName) -> [HistorySegmentFile] {
        guard let view = node.view else { return [] }
        var others = Set(view.members.map(\.id.name)).subtracting([node.name])
        if view.ledgers.contains(where: { $0.primary.name == peer && $0.isHeld(by: node.name) }) { others.remove(peer) }
        return files.filter { !others.contains($0.segment.node) }
    }

    /// Fetches the missing parts of the segments, newest first.
    private func fetchSegments(
        _ files: ArraySlice<HistorySegmentFile>, from peer: NodeID, then next: @escaping @Sendable () -> Void
    ) {
        guard !isStopped, let file = files.last else { return next() }
        node.rpc.call(.historySegmentPart, file, at: peer, within: Limits.historyRequestTimeout) { [self] result in
            guard let part = node.valueOrLog(result, at: .request, Self.replicationRetryEffect) else { return next() }
            runJob(in: .history, Self.replicationRetryEffect) { [self] in
                try store.withLock { try $0.appendChunk(part, after: file) }
            } done: { [self] isStored in
                guard let isStored else { return next() }
                let remainder = HistorySegmentFile(
                    file.segment, isDownsampled: file.isDownsampled, size: file.size + part.bytes.count)
                let hasMore =
                    isStored && part.bytes.count == Limits.historyChunkBytes && remainder.size < Limits.historyBytes
                fetchSegments(hasMore ? files.dropLast() + [remainder] : files.dropLast(), from: peer, then: next)
            }
        }
    }

    private static let replicationRetryEffect = "replication of the metrics history will be retried in a minute"

    /// Sends a purge to all peers. Best effort is enough, because queries omit a task if any node hides it.
    func broadcastPurge(_ purged: HiddenRuns) {
        for peer in node.links.peers.values.sorted() {
            node.featureLevels.checkSupport(peer.name, featureLevel: Limits.historyFeatureLevel) { [node] isSupported in
                guard isSupported else { return }
                node.rpc.call(
                    .hiddenRuns, HiddenRunsRequest(runs: purged, isPurge: true), at: peer,
                    within: Limits.historyRequestTimeout
                ) { _ in
                    // Dropped: this node hides the tasks in any case.
                }
            }
        }
    }
}

extension Limits {
    /// The delay before replicating, which lets peers write their rows and lets view changes settle.
    fileprivate static let historyCopyDelay = Duration.seconds(1)
}
