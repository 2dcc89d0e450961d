import ApusPrimitives
import ApusWire

/// Sends a request to all nodes, including this node, and determines which nodes or ledgers the responses do not cover.
struct ClusterFanOut: Sendable {
    let node: NodeContext

    /// Sends a request to all nodes, including this node.
    ///
    /// - Returns: the responses, and the nodes whose tasks they do not cover: nodes that did not respond, and the
    ///   primaries of unavailable ledgers.
    func callAllNodes<Request, Reply>(
        _ call: Call<Request, Reply>, _ request: Request, within timeout: Duration, requiredFeatureLevel: UInt64 = 0
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        async let localResult = node.rpc.call(call, request, at: node.name, within: timeout)
        var (responses, missing) = await node.rpc.callPeers(
            call, request, within: timeout, requiredFeatureLevel: requiredFeatureLevel)
        responses[node.name] = node.valueOrLogError(
            await localResult, at: .request, effect: "the report omits \(node.name)")
        let view = node.view
        missing += (view?.ledgers ?? []).filter { !$0.isAvailable(in: view) || responses[$0.primary.name] == nil }
            .map(\.primary.name)
        return (responses, Set(missing).indexSorted())
    }

    /// Sends a task query to all nodes, and repeats it if a ledger was missed because it changed owners during the
    /// query.
    ///
    /// - Returns: The responses, and the nodes whose tasks may be missing from them: nodes that did not respond, and
    ///   the primaries of ledgers that are unavailable or still moving.
    func queryAllLedgers<Request, Reply: LedgerCoveringReply>(
        _ call: Call<Request, Reply>, _ request: Request, within timeout: Duration, requiredFeatureLevel: UInt64 = 0
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        let startedAt = node.now
        while true {
            let (responses, missing) = await callAllNodes(
                call, request, within: timeout, requiredFeatureLevel: requiredFeatureLevel)
            let moved = await ownersOfLedgersMissing(from: responses)
            // Retry only if a ledger was missed although its owner responded, which means that the ledger is moving.
            // Nodes that did not respond are just reported as missing.
            if Set(missing).isSuperset(of: moved) || node.now - startedAt > Limits.ledgerMoveTimeout {
                return (responses, Set(missing + moved).indexSorted())
            }
            await node.scheduler.sleep(for: Limits.ownerRetryDelay)
        }
    }

    /// Returns the owners of the ledgers that no response covers completely, which can happen even if all nodes
    /// responded.
    private func ownersOfLedgersMissing<Reply: LedgerCoveringReply>(from responses: [NodeName: Reply]) async
        -> [NodeName]
    {
        // Without a view, this node does not know which ledgers exist or who owns them. Return its own name to mark the
        // result as incomplete.
        guard let view = node.view else { return [node.name] }
        let covered = responses.values.reduce(into: Set<LedgerID>()) { $0.formUnion($1.covered ?? []) }
        let owners = view.ledgers.filter { !covered.contains($0.id) }.map(\.primary.name)
        guard owners.isEmpty else { return owners }
        // All ledgers in this node's view are covered, but the view may be outdated, and unknown nodes may own ledgers
        // by now. Unless a majority has recently confirmed the view, return this node's name to mark the result as
        // incomplete.
        return await node.queue.isAuthoritative ? [] : [node.name]
    }

    /// Sends a bulk change to all nodes, each of which applies it to its own matching tasks.
    ///
    /// - Returns: the responses, and the nodes whose tasks may have been skipped.
    func broadcastChange<Request, Reply: LedgerCoveringReply>(
        _ call: Call<Request, Reply>, _ request: Request, requiredFeatureLevel: UInt64, isCommitted: (Reply) -> Bool
    ) async -> (responses: [NodeName: Reply], missing: [NodeName]) {
        let (responses, missing) = await callAllNodes(
            call, request, within: .seconds(10), requiredFeatureLevel: requiredFeatureLevel)
        let moved = await ownersOfLedgersMissing(from: responses)
        let unsettled = responses.filter { !isCommitted($0.value) }.map(\.key)
        return (responses, Set(missing + moved + unsettled).indexSorted())
    }

    func collectStatuses(within timeout: Duration = Limits.statusTimeout) async -> NodeStatuses {
        let (responses, missing) = await callAllNodes(.status, (), within: timeout)
        return NodeStatuses(
            responses: responses, missing: missing, view: node.view, members: await node.membership.members)
    }
}

extension Limits {
    /// How long a task list waits for ledgers that are changing owners.
    fileprivate static let ledgerMoveTimeout = Duration.milliseconds(500)
    /// How long a report waits for each node's status. `apus status` must respond within a second.
    static let statusTimeout = Duration.milliseconds(400)
}
