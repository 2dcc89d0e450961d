import ApusPrimitives
import Glibc

extension JournalInspection {
    /// Returns a human-readable report: a table of the segments, and how recovery would treat them.
    ///
    /// - Parameter unreadableFiles: One line of text for each stored item that a starting node could not decode.
    public func reportText(unreadableFiles: [String] = []) -> String {
        guard !segments.isEmpty else { return (["No journal found."] + unreadableFiles).joined(separator: "\n") + "\n" }
        var lines: [String] = []
        if let owner { lines += ["Journal of \(owner.name), store \(owner.store)", ""] }
        lines += table
        lines.append("")
        for segment in segments {
            guard let flaw = segment.flaw, segment.role != .superseded else { continue }
            let next = segment.intactAfterFlaw.map { "; the next intact record group is at offset \($0)" } ?? ""
            lines.append("\(segment.file) offset \(segment.intactBytes): \(flaw)\(next)")
        }
        if let snapshot {
            lines.append("Snapshot \(snapshot.number): from \(snapshot.begin) to \(snapshot.end)")
        } else {
            lines.append("No complete snapshot: the journal contains every record since it was created")
        }
        if let highestWatermark { lines.append("Synced to disk at least up to \(highestWatermark)") }
        if let rejection {
            lines.append("The node cannot use this journal: \(rejection)")
        } else if let tornTail {
            lines.append("The node will discard an incomplete write when it starts: \(tornTail)")
        } else {
            lines.append(
                unreadableFiles.isEmpty ? "Intact: the node can start from this journal" : "All checksums are valid")
        }
        lines += unreadableFiles
        return lines.joined(separator: "\n") + "\n"
    }

    private var table: [String] {
        let head = ["segment", "bytes", "groups", "records", "record bytes", "first written", "last written", ""]
        let rows = segments.map { segment in
            [
                segment.file, String(segment.bytes), String(segment.groups), String(segment.records),
                String(segment.recordBytes), segment.writtenAt.map { WallTime($0.lowerBound).text } ?? "-",
                segment.writtenAt.map { WallTime($0.upperBound).text } ?? "-", Self.statusLabel(for: segment),
            ]
        }
        let numbers = 1...4
        let widths = head.indices.map { column in ([head] + rows).map { $0[column].utf8.count }.max() ?? 0 }
        return ([head] + rows).map { row in
            let cells = row.indices.map { column in
                let padding = String(repeating: " ", count: widths[column] - row[column].utf8.count)
                return numbers.contains(column) ? padding + row[column] : row[column] + padding
            }
            let line = cells.joined(separator: "  ")
            return String(line.prefix(line.count - line.reversed().prefix { $0 == " " }.count))
        }
    }

    private static func statusLabel(for segment: Segment) -> String {
        switch segment.role {
        case .superseded: "superseded"
        case .prepared: segment.flaw == nil ? "prepared" : "being prepared"
        case .inUse: segment.flaw == nil ? "" : "damaged"
        }
    }
}

/// Formats a time, given in microseconds since 1970, in UTC.
struct WallTime {
    private var parts = tm()
    private let microseconds: UInt64

    init(_ microseconds: UInt64) {
        self.microseconds = microseconds
        var seconds = time_t(clamping: microseconds / 1_000_000)
        gmtime_r(&seconds, &parts)
    }

    private func zeroPadded(_ number: Int32, toWidth width: Int) -> String {
        let text = String(number)
        return String(repeating: "0", count: max(0, width - text.utf8.count)) + text
    }

    /// The time in RFC 3339 format, with milliseconds.
    var text: String {
        let day =
            "\(zeroPadded(parts.tm_year + 1900, toWidth: 4))-\(zeroPadded(parts.tm_mon + 1, toWidth: 2))-\(zeroPadded(parts.tm_mday, toWidth: 2))"
        let time =
            "\(zeroPadded(parts.tm_hour, toWidth: 2)):\(zeroPadded(parts.tm_min, toWidth: 2)):\(zeroPadded(parts.tm_sec, toWidth: 2))"
        return "\(day)T\(time).\(zeroPadded(Int32(microseconds / 1000 % 1000), toWidth: 3))Z"
    }

    /// The time without hyphens and colons, for use in file names.
    var compact: String { text.filter { $0 != "-" && $0 != ":" } }
}
