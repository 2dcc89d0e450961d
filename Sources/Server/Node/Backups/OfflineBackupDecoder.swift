import ApusPrimitives
package import ApusService
import ApusTaskLedger

/// Decodes a backup exactly as a restore does, for `apus restore --dry-run`.
package enum OfflineBackupDecoder: BackupDecoder {
    package static func decodeAndCount(_ lines: [UInt8], firstLineNumber: Int, addingTo contents: inout BackupContents)
        throws(BackupFailure)
    {
        let lines = try BackupLines(lines, unixEpoch: .zero, firstLineNumber: firstLineNumber)
        for setting in lines.settings { contents.settings[setting.kind, default: []].append(setting.name) }
        for item in lines.items where !item.entry.isReservation {
            switch item.entry {
            case .task(let task), .step(let task):
                contents.tasks[task.spec.queue, default: [:]][task.status.name, default: 0] += 1
            case .key: contents.keys += 1
            case .workflowHeader: contents.workflows += 1
            case .workflowTrailer: break
            }
        }
    }
}
