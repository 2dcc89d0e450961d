import ApusHistory
import ApusPrimitives
import ApusService

/// The history and the register of the whole cluster.
extension NodeService {
    /// Asks what all nodes have, and then has each sheet added up by one of them.
    func past(_ query: PastQuery) async -> PastReport {
        let names = keepers
        let inventories = await ask(.sheets, of: names.map { ($0, query) })
        let shares = Inventory.shares(of: Dictionary(inventories) { first, _ in first }).sorted { $0.key < $1.key }
        let answers = await ask(.sums, of: shares.map { ($0.key, PastShare(query, files: $0.value)) })
        var report = PastReport()
        for (_, sums) in answers { report.sums.add(sums) }
        report.marks = PastMarks(inventories.flatMap(\.1.marks.all)).all.filter(query.covers)
        // In its first minute a cluster has written no row yet.
        report.knownSince = (inventories.compactMap(\.1.knownSince) + [PastStep.minute.begin(of: node.timestamp)]).min()
        report.grafana = node.configuration.grafana
        report.missing = Set(names).subtracting(answers.map(\.0)).sorted()
        return report
    }

    /// Asks all nodes for their lines, and then whether any hides one: the node that has it may have missed a purge.
    func ended(_ query: EndedQuery) async -> EndedReport {
        let names = keepers
        let pages = await ask(.ended, of: names.map { ($0, query) })
        var page = EndedPage(merging: pages.map(\.1), limit: query.limit)
        var answered = pages.map(\.0)
        if !page.tasks.isEmpty {
            let found = Hiding(runs: HiddenRuns(page.tasks.map { .init($0.key.id, upTo: $0.run) }))
            let answers = await ask(.hidden, of: answered.map { ($0, found) })
            let hidden = Set(answers.flatMap(\.1.entries).map(\.id))
            page.tasks.removeAll { hidden.contains($0.key.id) }
            answered = answers.map(\.0)
        }
        return EndedReport(page: page, missing: Set(names).subtracting(answered).sorted())
    }

    /// All who should answer, ascending.
    private var keepers: [NodeName] {
        Set([node.name] + Array(node.peers.keys) + (node.view?.ledgers.map(\.primary.name) ?? [])).sorted()
    }

    /// - Returns: the answers that came, ascending by name.
    private func ask<Request, Reply>(
        _ call: Call<Request, Reply>, of requests: [(NodeName, Request)]
    ) async -> [(NodeName, Reply)] {
        await withTaskGroup(of: (NodeName, Reply)?.self) { [node] group in
            for (name, request) in requests {
                group.addTask {
                    guard await node.canAsk(name) else { return nil }
                    let answer = await node.call(call, request, at: name, within: Limits.pastPatience)
                    let reply = node.value(
                        of: answer, at: .question, "a history query omits \(name)")
                    return reply.map { (name, $0) }
                }
            }
            var answers: [(NodeName, Reply)] = []
            for await case let answer? in group { answers.append(answer) }
            return answers.sorted { $0.0 < $1.0 }
        }
    }
}
