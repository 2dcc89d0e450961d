import ApusService

/// The result of verifying a backup file without a cluster, which `restore --dry-run` prints.
struct BackupSummary: Encodable {
    let cluster: String?
    let startedAt: String?
    let missingResults: Int
    let contents: BackupContents

    private enum CodingKeys: String, CodingKey {
        case cluster, contents
        case startedAt = "started_at"
        case missingResults = "missing_results"
    }

    /// Throws if the file is incomplete, has a wrong checksum, or has a line that cannot be decoded.
    init(verifying file: BackupFile, with decoder: (some BackupDecoder).Type) throws(CommandFailure) {
        let end = try file.verifyIntegrity()
        guard let first = file.firstLine, first.kind == "backup" else {
            throw CommandFailure("\(file.path) is not an Apus backup: its header line is missing")
        }
        var (contents, line) = (BackupContents(), 1)
        for part in file.parts {
            do {
                try decoder.decodeAndCount(part, firstLineNumber: line, addingTo: &contents)
            } catch {
                guard case .invalid(let location, let reason) = error else {
                    throw CommandFailure("\(file.path): \(error)")
                }
                throw CommandFailure(file.syntaxError ?? "\(file.path): \(location) \(reason)")
            }
            line += BackupText.lineCount(of: part)
        }
        (cluster, startedAt, missingResults) = (first.cluster, first.startedAt, end.missingResults ?? 0)
        self.contents = contents
    }

    func renderLines(terminal: Terminal) -> [String] {
        let tasks = contents.tasks.values.flatMap(\.values).reduce(0, +)
        var lines = [
            "Valid backup of cluster \(cluster ?? "?"), started at \(startedAt ?? "?"). Nothing was changed.",
            "It contains "
                + formatBackupCounts(
                    tasks: tasks, workflows: contents.workflows, keys: contents.keys,
                    settings: contents.settings.values.joined().count) + ".",
        ]
        if missingResults > 0 { lines.append("It omits \(pluralize(missingResults, "large result")).") }
        lines += contents.settings.sorted { $0.key < $1.key }.map { "\($0.key): \($0.value.joined(separator: ", "))" }
        guard tasks > 0 else { return lines }
        let statuses = Set(contents.tasks.values.flatMap(\.keys)).sorted()
        let table = TextTable(
            columns: [.init(title: "queue")]
                + statuses.map { .init(title: statusDisplayText($0), isRightAligned: true) },
            rows: contents.tasks.sorted { $0.key < $1.key }.map { queue, counts in
                [TextTable.Cell(queue)] + statuses.map { TextTable.Cell(String(counts[$0] ?? 0)) }
            })
        return lines + [""] + table.renderLines(width: nil, terminal: terminal)
    }
}
