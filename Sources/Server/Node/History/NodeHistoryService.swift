import ApusHistory
import ApusPrimitives
import ApusService

/// Queries the metrics history and the task archive of the whole cluster.
struct NodeHistoryService: HistoryService {
    let node: NodeContext

    /// Returns the cluster's metrics history. First lists the history segments on every node, and then assigns each
    /// segment to exactly one node for aggregation, so that replicated segments count once.
    func metricsHistory(matching query: HistoryQuery) async -> HistoryReport {
        let names = historyNodes
        let inventories = await callEachNode(.historySegments, with: names.map { ($0, query) })
        let shares = HistoryInventory.assignSegments(from: Dictionary(inventories) { first, _ in first }).indexSorted {
            $0.key < $1.key
        }
        let responses = await callEachNode(
            .historySums, with: shares.map { ($0.key, HistoryAggregateRequest(query, files: $0.value)) })
        var report = HistoryReport()
        for (_, sums) in responses { report.sums.add(sums) }
        report.annotations = HistoryAnnotations(inventories.flatMap(\.1.annotations.all)).all.filter(query.covers)
        // Report the history as available from the start of the current minute at the latest. During a cluster's first
        // minute, no node has stored any history yet.
        report.availableSince =
            (inventories.compactMap(\.1.knownSince) + [HistoryResolution.minute.start(of: node.timestamp)]).min()
        report.grafana = node.configuration.grafana
        report.missing = Set(names).subtracting(responses.map(\.0)).indexSorted()
        return report
    }

    /// Returns a page of archived tasks from all nodes. The node that archived a task may not know that the task was
    /// later purged or retried. A second round of requests therefore checks the page with all responding nodes, and
    /// removes such tasks.
    func archivedTasks(matching query: ArchiveQuery) async -> ArchiveReport {
        let names = historyNodes
        let pages = await callEachNode(.archivedTasks, with: names.map { ($0, query) })
        var page = ArchivePage(merging: pages.map(\.1), limit: query.limit)
        var responders = pages.map(\.0)
        if !page.tasks.isEmpty {
            let found = HiddenRunsRequest(runs: HiddenRuns(page.tasks.map { .init($0.key.id, upTo: $0.run) }))
            let responses = await callEachNode(.hiddenRuns, with: responders.map { ($0, found) })
            let hidden = Set(responses.flatMap(\.1.entries).map(\.id))
            page.tasks.removeAll { hidden.contains($0.key.id) }
            responders = responses.map(\.0)
        }
        return ArchiveReport(page: page, missing: Set(names).subtracting(responders).indexSorted())
    }

    /// The nodes that are expected to respond, sorted by name.
    private var historyNodes: [NodeName] {
        Set([node.name] + Array(node.links.peers.keys) + (node.view?.ledgers.map(\.primary.name) ?? [])).indexSorted()
    }

    /// Sends each node its request concurrently, and returns the successful responses sorted by node name.
    private func callEachNode<Request, Reply>(
        _ call: Call<Request, Reply>, with requests: [(NodeName, Request)]
    ) async -> [(NodeName, Reply)] {
        await withTaskGroup(of: (NodeName, Reply)?.self) { [node] group in
            for (name, request) in requests {
                group.addTask {
                    let response = await node.rpc.call(call, request, at: name, within: Limits.historyRequestTimeout)
                    let reply = node.valueOrLogError(
                        response, at: .request, effect: "a history query omits \(name)")
                    return reply.map { (name, $0) }
                }
            }
            var responses: [(NodeName, Reply)] = []
            for await case let response? in group { responses.append(response) }
            return responses.indexSorted { $0.0 < $1.0 }
        }
    }
}
