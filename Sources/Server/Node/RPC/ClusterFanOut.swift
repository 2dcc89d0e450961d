import ApusPrimitives
import ApusWire

/// Sends a request to all nodes, including this node, and determines which nodes or ledgers the responses do not cover.
struct ClusterFanOut: Sendable {
    let node: NodeContext

    private var components: NodeComponents { node.components }

    /// Sends a request to all nodes, including this node.
    ///
    /// - Returns: the responses, and the nodes whose tasks they do not cover: nodes that did not respond, and the
    ///   primaries of unavailable ledgers.
    @inline(never) @_semantics("optimize.sil.specialize.generic.never")
    func callAllNodes<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, within limit: Duration, featureLevel: UInt64 = 0
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        async let localResult = node.rpc.call(call, request, at: node.name, within: limit)
        var (responses, missing) = await node.rpc.callPeers(call, request, within: limit, featureLevel: featureLevel)
        responses[node.name] = node.valueOrLog(await localResult, at: .request, "the report omits \(node.name)")
        let view = node.view
        missing += (view?.ledgers ?? []).filter { !$0.isAvailable(in: view) || responses[$0.primary.name] == nil }
            .map(\.primary.name)
        return (responses, Set(missing).sorted())
    }

    /// Sends a task query to all nodes, and repeats it if a ledger was missed because it changed owners during the
    /// query.
    ///
    /// - Returns: the same as `callAllNodes`. The missing nodes also include the owners of ledgers that are still
    ///   moving.
    func queryAllLedgers<Request, Reply: LedgerCoveringReply>(
        _ call: Call<Request, Reply>, _ request: Request, within limit: Duration, featureLevel: UInt64
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        let startedAt = node.now
        while true {
            let (responses, missing) = await callAllNodes(call, request, within: limit, featureLevel: featureLevel)
            let moved = await uncoveredOwners(in: responses)
            // Nodes that did not respond are reported as missing and do not cause a retry.
            if Set(missing).isSuperset(of: moved) || node.now - startedAt > Limits.ledgerMoveTimeout {
                return (responses, Set(missing + moved).sorted())
            }
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    /// Returns the owners of the ledgers that no response covers completely, which can happen even if all nodes
    /// responded.
    private func uncoveredOwners<Reply: LedgerCoveringReply>(in responses: [NodeName: Reply]) async -> [NodeName] {
        // Without a view, this node does not know the owners.
        guard let view = node.view else { return [node.name] }
        let covered = responses.values.reduce(into: Set<LedgerID>()) { $0.formUnion($1.covered ?? []) }
        let owners = view.ledgers.filter { ledger in
            // Older versions do not report which ledgers they covered, so their responses count as complete.
            !covered.contains(ledger.id) && responses[ledger.primary.name].map { $0.covered != nil } ?? true
        }.map(\.primary.name)
        guard owners.isEmpty else { return owners }
        // Only a node with a current view and a permit may report that nothing is missing. Otherwise, a node unknown to
        // this one may own ledgers by now.
        return await components.queue.isAuthoritative ? [] : [node.name]
    }

    /// Sends a bulk change to all nodes, each of which applies it to its own matching tasks.
    ///
    /// - Returns: the responses, and the nodes whose tasks may have been skipped.
    func broadcastChange<Request, Reply: LedgerCoveringReply>(
        _ call: Call<Request, Reply>, _ request: Request, featureLevel: UInt64, isCommitted: (Reply) -> Bool
    ) async -> (responses: [Reply], missing: [NodeName]) {
        let (responses, missing) = await callAllNodes(call, request, within: .seconds(10), featureLevel: featureLevel)
        let moved = await uncoveredOwners(in: responses)
        let unsettled = responses.filter { !isCommitted($0.value) }.map(\.key)
        return (Array(responses.values), Set(missing + moved + unsettled).sorted())
    }

    func collectStatuses(within limit: Duration = Limits.statusTimeout) async -> NodeStatuses {
        let (responses, missing) = await callAllNodes(.status, (), within: limit)
        return NodeStatuses(
            responses: responses, missing: missing, view: node.view, members: await components.membership.members)
    }
}

extension Limits {
    /// How long a task list waits for ledgers that are changing owners.
    fileprivate static let ledgerMoveTimeout = Duration.milliseconds(500)
    /// How long a report waits for each node's status. `apus status` must respond within a second.
    static let statusTimeout = Duration.milliseconds(400)
}
