import ApusMutator
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire
import Foundation
import Testing

@testable import ApusNodeCore

@Suite struct BackupLineTests {
    private let cluster = ClusterID(high: 1, low: 2)
    private let id = TaskID(high: 7, low: 8)

    private func record(due: Instant) -> TaskRecord {
        TaskRecord(Acceptance(id: id, spec: TaskSpec(type: "t"), enqueuedAt: due, due: due, expires: nil))
    }

    private func writer() -> BackupWriter {
        BackupWriter(cluster: cluster, newest: id, epoch: .zero, at: Timestamp(milliseconds: 0))
    }

    @Test func onlyWhitespaceMakesALineBlank() throws {
        #expect(try BackupLines(Array(" \t\r\n\n".utf8), unixEpoch: .zero).items.isEmpty)
        #expect(throws: BackupFailure.self) { try BackupLines([0, 0, 0x0A], unixEpoch: .zero) }
    }

    /// Returns a backup file that consists of two pages.
    private func backupFile() throws -> [UInt8] {
        var first = writer()
        first.writeSetting(try #require(BackupSetting(.queue("mail", [.weight(2)]))))
        let page = first.finishPage(isLast: false)
        var second = BackupWriter(try ExportPageCursor(try #require(page.next)), epoch: .zero)
        second.writeLedgerEntry(.task(record(due: Instant(nanoseconds: 500))), of: LedgerID(3))
        return page.lines + second.finishPage(isLast: true).lines
    }

    @Test func timesAreConvertedThroughTheWallClock() throws {
        let lines = try BackupLines(try backupFile(), unixEpoch: Instant(nanoseconds: -200))
        #expect(lines.items.map(\.entry) == [.task(record(due: Instant(nanoseconds: 300)))])
        #expect(lines.items.map(\.ledger) == [LedgerID(3)] && lines.settings.map(\.name) == ["mail"])
    }

    /// Apus 1.2 wrote the task that was making the backup into the file.
    @Test func anOpenBackupTaskIsNeitherWrittenNorRestored() throws {
        let spec = TaskSpec(type: TaskSpec.backupType)
        let task = BackupEntry.task(
            TaskRecord(Acceptance(id: id, spec: spec, enqueuedAt: .zero, due: nil, expires: nil)))
        var current = writer()
        current.writeLedgerEntry(task, of: LedgerID(1))
        #expect(current.cursor.counts.tasks == 0)
        var data = ByteWriter(now: .zero, reserving: 256)
        data.writeUInt16(Format.current)
        data.writeClusterID(cluster)
        data.writeLedgerID(LedgerID(1))
        data.writeBackupEntry(task)
        let line = #"{"kind":"task","data":"\#(Data(data.checksummed).base64EncodedString())"}"#
        let lines = try BackupLines(Array(line.utf8), unixEpoch: .zero)
        #expect(lines.items.isEmpty && lines.skippedTasks == 1)
    }

    @Test func backupCannotChangeAuthenticationSettings() {
        #expect(BackupSetting(.requireTokens(false)) == nil && BackupSetting(.requireClusterKey(false)) == nil)
    }

    @Test(arguments: [0, 1]) func resultIsOmittedIfItsLineExceedsTheBodyLimit(above: Int) {
        var task = record(due: .zero)
        (task.due, task.result) = (nil, .detached(DetachedResult(byteCount: 1, checksum: 0, holders: [])))
        func page(_ count: Int) -> (bytes: Int, missing: UInt64) {
            var writer = self.writer()
            writer.writeLedgerEntry(.task(task), of: LedgerID(1), largeResult: Array(repeating: 0x31, count: count))
            return (writer.finishPage(isLast: false).lines.count, writer.cursor.counts.missingResults)
        }
        let (bytes, missing) = page(above == 0 ? Limits.bodyBytes - 5000 : Limits.resultBytes)
        #expect(bytes <= Limits.bodyBytes && missing == UInt64(above))
    }

    @Test func fuzzedLinesAreRejectedOrUnchanged() async throws {
        let whole = try backupFile()
        let entries = try BackupLines(whole, unixEpoch: .zero).items.map(\.entry)
        var mutator = Mutator([whole] + whole.split(separator: 0x0A).map { Array($0) })
        _ = await mutator.run(500) { bytes in
            guard let lines = try? BackupLines(bytes, unixEpoch: .zero) else { return false }
            #expect(lines.items.allSatisfy { entries.contains($0.entry) })
            return true
        }
    }

    @Test func fuzzedCursorIsRejectedOrUnchanged() async throws {
        var cursor = ExportPageCursor(cluster: cluster, newest: id)
        let longest = String(repeating: "k", count: Limits.keyBytes)
        cursor.position = .key(KeyShard(rawValue: 9), KeyName(key: longest, orderingKey: longest))
        #expect(try ExportPageCursor(cursor.text) == cursor)
        var mutator = Mutator([Array(cursor.text.utf8)])
        _ = await mutator.run(300) { [cursor] bytes in
            guard let read = try? ExportPageCursor(String(decoding: bytes, as: UTF8.self)) else { return false }
            #expect(read == cursor)
            return true
        }
    }

    @Test func restoredWorkflowRootEventRoundTrips() throws {
        var root = record(due: .zero)
        root.isBeingRestored = true
        var writer = ByteWriter()
        writer.writeLedgerEvent(.restored(root))
        var reader = ByteReader(writer.bytes)
        #expect(try reader.readLedgerEvent() == .restored(root))
    }
}
