import ApusEventLoop
import ApusPrimitives
import Foundation
import Synchronization
import Testing

@testable import ApusJournal

/// Throughput measurements of the journal. Run them with `APUS_BENCH=1` in a release build.
@Suite(
    .serialized,
    .enabled(if: ProcessInfo.processInfo.environment["APUS_BENCH"] != nil, "a benchmark: set APUS_BENCH"))
struct BenchmarkTests {
    private func report(_ line: String) { print("bench: " + line) }

    /// Runs 64 writers of 200-byte records. Each writer appends its next record when the previous one is durable.
    @Test(arguments: [SyncPolicy.always, .interval(.milliseconds(100)), .never])
    func measureGroupCommitThroughput(_ policy: SyncPolicy) async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let settings = JournalSettings(sync: policy)
                let journal = try Journal.open(directory, on: loop, settings)
                let record = [UInt8](repeating: 42, count: 200)
                let clock = ContinuousClock()
                let start = clock.now
                let end = start + .seconds(3)
                @Sendable func appendNextRecord() {
                    guard clock.now < end, journal.value.append(record) else { return }
                    journal.value.whenDurable { if $0 { appendNextRecord() } }
                }
                let status: JournalStatus = await loop.wait { done in
                    for _ in 0..<64 { appendNextRecord() }
                    _ = loop.schedule(after: .milliseconds(3200)) { done(journal.value.status) }
                }
                report(
                    "64 writers, \(policy): \(Int(Double(status.records) / 3)) entries/s, "
                        + "\(Int(status.meanRecordsPerGroup)) per group, \(status.syncs) syncs, "
                        + "worst \(status.maxSyncTime)")
                let _: Bool = await loop.wait { journal.value.close($0) }
            }
        }
    }

    /// Recovers a journal of about 256 MiB of 200-byte records from the page cache.
    @Test func measureRecoveryThroughput() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop, JournalSettings(sync: .never))
                let record = [UInt8](repeating: 42, count: 200)
                for _ in 0..<256 {
                    let isDurable: Bool = await loop.wait { done in
                        for _ in 0..<5000 { _ = journal.value.append(record) }
                        journal.value.whenDurable(done)
                    }
                    #expect(isDurable)
                }
                let _: Bool = await loop.wait { journal.value.close($0) }
            }
            var records = 0
            var recovered: RecoveredJournal?
            let elapsed = try ContinuousClock().measure {
                recovered = try Journal.recover(DiskVolume(directory), identity: owner) { item in
                    if case .record = item { records += 1 }
                }
            }
            let bytes = recovered?.segments.reduce(0) { $0 + $1.bytes } ?? 0
            report(
                "recovery: \(records) records, \(bytes >> 20) MiB in \(elapsed): "
                    + "\(Int(Double(bytes) / 1e6 / elapsed.secondsValue)) MB/s")
            let inspectionTime = try ContinuousClock().measure { _ = try JournalInspection(DiskVolume(directory)) }
            report("inspection: \(Int(Double(bytes) / 1e6 / inspectionTime.secondsValue)) MB/s")
        }
    }

    @Test func measureChecksumThroughput() {
        let bytes = (0..<64 << 20).map { UInt8(truncatingIfNeeded: $0 &* 31) }
        var sum: UInt32 = 0
        let elapsed = ContinuousClock().measure {
            for _ in 0..<8 { sum ^= bytes.withUnsafeBytes { CRC32C.checksum(of: $0) } &+ 1 }
        }
        report("CRC-32C: \(Int(Double(bytes.count * 8) / 1e6 / elapsed.secondsValue)) MB/s (\(sum))")
    }
}
