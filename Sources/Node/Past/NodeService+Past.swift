import ApusPast
import ApusPrimitives
import ApusService

/// The history and the register of the whole cluster.
extension NodeService {
    /// Asks what all nodes have, and then has each sheet added up by one of them.
    func past(_ query: PastQuery) async -> PastReport {
        let (inventories, missing) = await callAll(.sheets, query, within: Limits.pastPatience)
        var report = PastReport()
        report.missing = missing
        report.grafana = node.configuration.grafana
        report.marks = PastMarks(inventories.values.flatMap(\.marks.all)).all.filter(query.covers)
        let answers = await withTaskGroup(of: (NodeName, PastSums?).self) { [node] group in
            for (name, files) in Inventory.shares(of: inventories).sorted(by: { $0.key < $1.key }) {
                group.addTask {
                    let share = PastShare(query, files: files)
                    let answer = await node.call(.sums, share, at: name, within: Limits.pastPatience)
                    return (name, node.value(of: answer, at: .question, "\(name) is missing from the history"))
                }
            }
            return await group.reduce(into: [(NodeName, PastSums?)]()) { $0.append($1) }
        }
        for (name, sums) in answers.sorted(by: { $0.0 < $1.0 }) {
            if let sums { report.sums.add(sums) } else { report.missing.append(name) }
        }
        report.missing = Set(report.missing).sorted()
        // In its first minute a cluster has written no row yet.
        report.knownSince = (inventories.values.compactMap(\.knownSince) + [PastStep.minute.begin(of: node.timestamp)])
            .min()
        return report
    }

    /// Asks all nodes for their lines, and then whether any hides one: the node that has it may have missed a purge.
    func ended(_ query: EndedQuery) async -> EndedReport {
        let (pages, missing) = await callAll(.ended, query, within: Limits.pastPatience)
        var page = EndedPage(merging: pages.sorted { $0.key < $1.key }.map(\.value), limit: query.limit)
        guard !page.tasks.isEmpty else { return EndedReport(page: page, missing: missing) }
        let found = HiddenRuns(page.tasks.map { .init($0.key.id, upTo: $0.run) })
        let (answers, silent) = await callAll(.hidden, Hiding(runs: found), within: Limits.pastPatience)
        let hidden = Set(answers.values.flatMap(\.entries).map(\.id))
        page.tasks.removeAll { hidden.contains($0.key.id) }
        return EndedReport(page: page, missing: Set(missing + silent).sorted())
    }
}
