import ApusAPIReports

extension TextTable {
    /// Creates a table with one row per worker.
    ///
    /// - Parameter now: The current time in seconds since 1970.
    init(_ workers: [WorkerDocument], at now: Double) {
        self.init(columns: [
            .init(title: "worker"), .init(title: "host", dropPriority: 3), .init(title: "version", dropPriority: 4),
            .init(title: "types", dropPriority: 2), .init(title: "busy"), .init(title: "running", dropPriority: 1),
            .init(title: "last seen"),
        ])
        rows = workers.map { worker in
            let version = [worker.library, worker.app].compactMap(\.self).joined(separator: ", ")
            return [
                Cell(truncateText(worker.name, to: 32)), Cell(truncateText(worker.host ?? "-", to: 20)),
                Cell(version.isEmpty ? "-" : truncateText(version, to: 28)),
                Cell(abbreviatedList(worker.taskTypes, totalCount: worker.taskTypes.count, maxLength: 28)),
                worker.slotsCell,
                Cell(
                    abbreviatedList(worker.runningTaskLabels(atUnixTime: now), totalCount: worker.busy, maxLength: 30)),
                worker.lastSeenCell,
            ]
        }
    }
}

/// Joins as many items as fit in `maxLength` characters, followed by the number of omitted items.
private func abbreviatedList(_ texts: [String], totalCount: Int, maxLength: Int) -> String {
    guard let first = texts.first else { return totalCount > 0 ? "\(totalCount)" : "-" }
    var shown = truncateText(first, to: maxLength)
    var omitted = totalCount - 1
    for text in texts.dropFirst() {
        let longer = "\(shown), \(text)"
        let suffixLength = omitted > 1 ? ", \(omitted - 1) more".count : 0
        guard longer.count + suffixLength <= maxLength else { break }
        shown = longer
        omitted -= 1
    }
    return omitted > 0 ? "\(shown), \(omitted) more" : shown
}

extension WorkerDocument {
    fileprivate func runningTaskLabels(atUnixTime now: Double) -> [String] {
        running.map { "\($0.taskType) \(formatAge(seconds: now - Double($0.since.milliseconds) / 1000))" }
    }

    fileprivate var slotsCell: TextTable.Cell {
        let text = "\(busy)/\(slots.map { "\($0)" } ?? "?")"
        return stuck > 0 ? TextTable.Cell("\(text), \(stuck) stuck", .red) : TextTable.Cell(text)
    }

    fileprivate var lastSeenCell: TextTable.Cell {
        guard state != "silent" else {
            return TextTable.Cell(
                lastHeardAgeSeconds.map { "\(formatAge(seconds: $0)) ago (unresponsive)" } ?? "unresponsive", .yellow)
        }
        if isShared { return TextTable.Cell("duplicate name", .red) }
        if state == "stopping" { return TextTable.Cell("stopping") }
        return TextTable.Cell(lastHeardAgeSeconds.map { $0 < 1 ? "now" : "\(formatAge(seconds: $0)) ago" } ?? "-")
    }
}
