import ApusAPIModel
import ApusAPIReports
import ApusPrimitives
import Foundation

/// The table of nodes that `status` and `nodes` print.
struct NodeTable {
    var members: [MemberDocument]
    var isWide: Bool
    var now: Date = .now

    /// Renders the table within `width` columns, or without a limit if `width` is nil. With `isWide`, the columns are
    /// split across several tables. Otherwise the least important columns are dropped.
    func renderLines(width: Int?, terminal: Terminal) -> [String] {
        var columns = Self.columns + (isWide ? Self.wideColumns : [])
        var rows = members.map { cells(for: $0) + (isWide ? wideCells(for: $0) : []) }
        if members.contains(where: { $0.zone != nil }) {
            columns.insert(.init(title: "zone", dropPriority: 3), at: 2)
            for (index, member) in members.enumerated() {
                rows[index].insert(TextTable.Cell(member.zone ?? "-"), at: 2)
            }
        }
        let table = TextTable(columns: columns, rows: rows)
        return isWide
            ? table.renderSplitTables(width: width, terminal: terminal)
            : table.renderLines(width: width, terminal: terminal)
    }

    private static var columns: [TextTable.Column] {
        [
            .init(title: "node"), .init(title: "state", isNeverTruncated: true),
            .init(title: "address", dropPriority: 4),
            .init(title: "busy", isRightAligned: true), .init(title: "ready", isRightAligned: true),
            .init(title: "unfinished", isRightAligned: true, dropPriority: 2),
            .init(title: "ran", isRightAligned: true, dropPriority: 1),
            .init(title: "stolen", isRightAligned: true, dropPriority: 3),
            .init(title: "journal", isRightAligned: true, dropPriority: 5),
        ]
    }

    private func cells(for member: MemberDocument) -> [TextTable.Cell] {
        let isAlive = member.state == "alive"
        return [
            TextTable.Cell(isWide ? member.name : truncateText(member.name, to: 20)), stateCell(for: member),
            TextTable.Cell(member.http),
            TextTable.Cell(member.busy.map { "\($0)/\(member.slots)" } ?? "-"),
            isAlive ? TextTable.Cell(member.load.ready) : "-", isAlive ? TextTable.Cell(member.load.open) : "-",
            TextTable.Cell(member.ran), TextTable.Cell(member.stolen),
            member.disk?.isFull == true
                ? TextTable.Cell("disk full", .red)
                : TextTable.Cell(member.disk.map { formatBytes($0.journalBytes) } ?? "-"),
        ]
    }

    private func stateCell(for member: MemberDocument) -> TextTable.Cell {
        let (label, color) = member.displayState
        guard ["suspect", "dead", "left"].contains(member.state) else { return TextTable.Cell(label, color) }
        let seconds = now.timeIntervalSince1970 - Double(member.since.milliseconds) / 1000
        return TextTable.Cell("\(label) (\(formatAge(seconds: seconds)))", color)
    }

    private static var wideColumns: [TextTable.Column] {
        [
            .init(title: "owned completed", isRightAligned: true),
            .init(title: "owned failed", isRightAligned: true), .init(title: "duplicates", isRightAligned: true),
            .init(title: "sync"), .init(title: "last sync", isRightAligned: true),
            .init(title: "slowest sync", isRightAligned: true), .init(title: "result storage", isRightAligned: true),
            .init(title: "work files", isRightAligned: true), .init(title: "loop typical/max", isRightAligned: true),
            .init(title: "can start tasks"), .init(title: "has quorum"), .init(title: "voter"),
            .init(title: "view", isRightAligned: true), .init(title: "gossip address"),
            .init(title: "generation", isRightAligned: true), .init(title: "updated", isRightAligned: true),
        ]
    }

    private func wideCells(for member: MemberDocument) -> [TextTable.Cell] {
        func formatMilliseconds(_ seconds: Double) -> String { String(format: "%.1fms", 1000 * seconds) }
        func yesOrNo(_ value: Bool?) -> String? { value.map { $0 ? "yes" : "no" } }
        let disk = member.disk
        var results: String?
        if let bytes = disk?.resultBytes, let limit = disk?.resultLimitBytes {
            results = "\(formatBytes(bytes)) of \(formatBytes(limit))"
        }
        let lastSync = disk?.lastSyncAgeSeconds.map { "\(formatAge(seconds: $0)) ago" }
        let slowestSync = disk.map { formatMilliseconds($0.worstSyncSeconds) }
        let workFiles = disk?.workBytes.map(formatBytes)
        let loop = member.turns.map {
            "\(formatMilliseconds($0.usualWorkSeconds))/\(formatMilliseconds($0.longestWorkSeconds))"
        }
        let view = member.view.number.map { "\($0)" }
        let texts: [String?] = [
            disk?.sync, lastSync, slowestSync, results, workFiles, loop, yesOrNo(member.mayStart),
            yesOrNo(member.reachesMajority), yesOrNo(member.isVoter), view, member.gossip, "\(member.generation)",
            "\(formatAge(seconds: member.dataAgeSeconds)) ago",
        ]
        return [member.completed, member.failed, member.duplicatesDiscarded].map { TextTable.Cell($0) }
            + texts.map { TextTable.Cell($0 ?? "-") }
    }
}

extension MemberDocument {
    /// The node's state as `status`, `nodes` and `top` show it.
    var displayState: (String, Terminal.Color?) {
        switch state {
        case "alive" where isImpaired == true: ("impaired", .red)
        case "alive" where load.isDraining: ("draining", .yellow)
        case "alive" where unready != nil: ("not ready", .yellow)
        case "alive": ("alive", .green)
        case "joining" where isVoter: ("rejoining", .yellow)
        case "dead", "absent": (state, .red)
        case "left": (state, .gray)
        default: (state, .yellow)
        }
    }
}
