import ApusHistory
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
        /// The peer processes whose list of history segments has been fetched at least once.
        fileprivate var contacted: Set<NodeID> = []  // Bound: at most one entry per member.
    }

    func scheduleReplication() {
        replication.isDue = true
        guard !replication.isInProgress, !isStopped else { return }
        replication.isInProgress = true
        _ = node.scheduler.schedule(after: Limits.historyCopyDelay) { [self] in
            replication.isDue = false
            let members = Set(node.view?.members.map(\.id) ?? []).subtracting([node.identity])
            replication.contacted.formIntersection(members)
            let shared = node.view?.ledgers.filter { $0.hasReplica(on: node.name) } ?? []
            let peersToQuery = members.filter { member in
                !replication.contacted.contains(member) || shared.contains { $0.hasReplica(on: member.name) }
            }
            replicateHistory(from: peersToQuery.indexSorted()[...])
        }
    }

    /// Replicates from the peers one at a time, so that no segment is fetched twice.
    private func replicateHistory(from peers: ArraySlice<NodeID>) {
        guard !isStopped, let peer = peers.first, !node.isDiskFull else {
            replication.isInProgress = false
            if replication.isDue { scheduleReplication() }
            return
        }
        fetchMissingSegments(from: peer) { [self] in replicateHistory(from: peers.dropFirst()) }
    }

    private func fetchMissingSegments(from peer: NodeID, then completion: @escaping () -> Void) {
        let now = node.timestamp
        let week = HistoryQuery(
            from: now - .seconds(3600 * (Limits.quarterRetentionHours - 1)), until: now, resolution: .hour)
        node.rpc.call(.historySegments, week, at: peer, within: Limits.historyRequestTimeout) { [self] result in
            // Dropped: the RPC error. Replication retries in a minute, and other components report an absent node.
            guard case .success(let inventory) = result else { return completion() }
            replication.contacted.insert(peer)
            addAnnotations(inventory.annotations.all)
            let wanted = segmentsToFetch(among: inventory.files, storedAt: peer.name)
            runJob(in: .history, failureEffect: Self.replicationRetryEffect) { [self] in
                try store.withLock { try $0.filesToFetch(from: wanted) }
            } completion: { [self] in
                fetchSegments(($0 ?? [])[...], from: peer, then: completion)
            }
        }
    }

    private func segmentsToFetch(among files: [HistorySegmentFile], storedAt peer: NodeName) -> [HistorySegmentFile] {
        guard let view = node.view else { return [] }
        var others = Set(view.members.map(\.id.name)).subtracting([node.name])
        if view.ledgers.contains(where: { $0.primary.name == peer && $0.hasReplica(on: node.name) }) {
            others.remove(peer)
        }
        return files.filter { !others.contains($0.segment.node) }
    }

    /// Fetches the missing parts of the segments, newest first.
    private func fetchSegments(
        _ files: ArraySlice<HistorySegmentFile>, from peer: NodeID, then completion: @escaping () -> Void
    ) {
        guard !isStopped, let file = files.last else { return completion() }
        node.rpc.call(.historySegmentPart, file, at: peer, within: Limits.historyRequestTimeout) { [self] result in
            guard let part = node.valueOrLogError(result, at: .request, effect: Self.replicationRetryEffect) else {
                return completion()
            }
            runJob(in: .history, failureEffect: Self.replicationRetryEffect) { [self] in
                try store.withLock { try $0.appendChunkIfUnchanged(part, to: file) }
            } completion: { [self] isStored in
                guard let isStored else { return completion() }
                let remainder = HistorySegmentFile(
                    file.segment, isDownsampled: file.isDownsampled, size: file.size + part.bytes.count)
                let hasMore =
                    isStored && part.bytes.count == Limits.historyChunkBytes && remainder.size < Limits.historyBytes
                fetchSegments(hasMore ? files.dropLast() + [remainder] : files.dropLast(), from: peer, then: completion)
            }
        }
    }

    private static let replicationRetryEffect = "replication of the metrics history will be retried in a minute"

    /// Notifies all peers that these task runs were purged, so that the peers hide the runs in their archives. A lost
    /// message is harmless, because an archive search omits a task if at least one node hides it.
    func broadcastPurge(_ purgedRuns: HiddenRuns) {
        for peer in node.links.peers.values.indexSorted() {
            node.rpc.call(
                .hiddenRuns, HiddenRunsRequest(runs: purgedRuns, isPurge: true), at: peer,
                within: Limits.historyRequestTimeout
            ) { _ in
                // Dropped: any RPC error. This node hides the purged tasks itself, which is enough for queries.
            }
        }
    }
}

extension Limits {
    /// The delay before a round of history replication. It gives peers time to write the last minute's metrics, and
    /// lets view changes settle.
    fileprivate static let historyCopyDelay = Duration.seconds(1)
}
