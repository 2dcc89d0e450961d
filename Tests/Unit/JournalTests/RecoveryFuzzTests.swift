import ApusMutator
import Testing

@testable import ApusJournal

@Suite struct RecoveryFuzzTests {
    /// `RecoveryResult` throws for a record that was never written or is out of order.
    @Test(arguments: [true, false]) func recoveryInventsNoRecordsAndIsIdempotent(closed: Bool) async throws {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let workload = Workload(segmentBytes: 1536, turns: 21, seed: 3, closes: closed, snapshotPeriod: 100)
        let written = try workload.run(on: volume, scheduler, try RecoveryResult(volume)).appended
        let files = volume.contents.sorted { $0.key < $1.key }
        var mutator = Mutator(files.map(\.value))
        var (recovered, rejected) = (0, 0)
        for round in 0..<Mutator.rounds(1000) {
            await Task.yield()
            let disk = volume.afterCrash(.everything, VirtualScheduler())
            let (name, content) = files[mutator.randomInt(below: files.count)]
            disk.setContent(name, mutator.mutated(content))
            let first: RecoveryResult
            do {
                first = try RecoveryResult(disk)
            } catch is JournalRejection {
                rejected += 1
                continue
            }
            recovered += 1
            let again = disk.afterCrash(.everything, VirtualScheduler())
            let second = try RecoveryResult(again)
            #expect(first.recordCount <= written && second.recordCount == first.recordCount, "round \(round)")
            #expect(second.journal.truncation == nil && again.contents == disk.contents, "round \(round)")
        }
        #expect(recovered > 10 && rejected > 10)
    }
}
