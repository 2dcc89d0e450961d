import ApusPrimitives
import ApusService

/// A client that makes a backup. It tries the next node when it gets no page, and gives up after a while. Then it restores
/// the backup into the same cluster, which must bring no task back: `LedgerHistory` rejects each `restored` entry.
extension Clients {
    private static let backupTime = Duration.seconds(40)

    func export(_ operation: Operation) {
        export(after: nil, at: operation.node, ExportChecker(stage, submissions))
    }

    private func export(after cursor: String?, at node: Int, _ checker: ExportChecker) {
        guard world.now - checker.began < Self.backupTime else { return }
        guard isReachable(node) else { return export(after: cursor, beside: node, checker) }
        call("a page of a backup", at: node) { service -> BackupPage? in
            // Dropped: whatever is wrong, the client asks the next node.
            try? await service.export(after: cursor, onlySettings: false)
        } _: { [self] answer in
            guard let page = answer ?? nil else { return export(after: cursor, beside: node, checker) }
            checker.take(page)
            guard page.next == nil else { return export(after: page.next, at: node, checker) }
            counters.backups += 1
            report(.backup(checker))
            restore(checker.lines, at: node)
        }
    }

    private func restore(_ lines: [UInt8], at node: Int) {
        // Tasks that were lost with their copies rightly come back.
        guard !plan.isBeyond, stage.harmed.isEmpty, stage.excused.isEmpty, stage.machines.allSatisfy(\.harmed.isEmpty)
        else { return }
        call("a restore", at: node) { service -> Bool in
            var options = RestoreOptions()
            options.keepsSettings = true
            // Dropped: a restore that is cut off must do no harm either.
            return (try? await service.restore(lines, options)) != nil
        } _: { _ in
        }
    }

    private func export(after cursor: String?, beside node: Int, _ checker: ExportChecker) {
        world.after(Self.pause) { [self] in export(after: cursor, at: (node + 1) % world.nodes.count, checker) }
    }
}
