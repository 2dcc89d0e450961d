import ApusAPIModel
import ApusAPIReports

extension Table {
    /// The workers of users, one a line.
    ///
    /// - Parameter now: seconds since 1970.
    init(_ workers: [WorkerDocument], at now: Double) {
        self.init(columns: [
            .init(title: "worker"), .init(title: "host", rank: 3), .init(title: "version", rank: 4),
            .init(title: "types", rank: 2), .init(title: "busy"), .init(title: "running", rank: 1),
            .init(title: "last seen"),
        ])
        rows = workers.map { worker in
            let version = [worker.library, worker.app].compactMap(\.self).joined(separator: ", ")
            return [
                Cell(clipped(worker.name, 32)), Cell(clipped(worker.host ?? "-", 20)),
                Cell(version.isEmpty ? "-" : clipped(version, 28)),
                Cell(list(worker.taskTypes, count: worker.taskTypes.count, upTo: 28)), worker.slotsCell,
                Cell(list(worker.runs(at: now), count: worker.busy, upTo: 30)), worker.heardCell,
            ]
        }
    }
}

/// As many as there is room for, and how many more there are.
private func list(_ texts: [String], count: Int, upTo room: Int) -> String {
    guard let first = texts.first else { return count > 0 ? "\(count)" : "-" }
    var shown = clipped(first, room)
    var left = count - 1
    for text in texts.dropFirst() {
        let longer = "\(shown), \(text)"
        let rest = left > 1 ? ", \(left - 1) more".count : 0
        guard longer.count + rest <= room else { break }
        shown = longer
        left -= 1
    }
    return left > 0 ? "\(shown), \(left) more" : shown
}

extension WorkerDocument {
    fileprivate func runs(at now: Double) -> [String] {
        running.map { "\($0.taskType) \(age(now - Double($0.since.milliseconds) / 1000))" }
    }

    fileprivate var slotsCell: Table.Cell {
        let text = "\(busy)/\(slots.map { "\($0)" } ?? "?")"
        return stuck > 0 ? Table.Cell("\(text), \(stuck) stuck", .red) : Table.Cell(text)
    }

    fileprivate var heardCell: Table.Cell {
        guard state != "silent" else {
            return Table.Cell(silence.map { "\(age($0)) ago (unresponsive)" } ?? "unresponsive", .yellow)
        }
        if isShared { return Table.Cell("duplicate name", .red) }
        if state == "stopping" { return Table.Cell("stopping") }
        return Table.Cell(silence.map { $0 < 1 ? "now" : "\(age($0)) ago" } ?? "-")
    }
}
