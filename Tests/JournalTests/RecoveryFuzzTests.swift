import ApusMutator
import Testing

@testable import ApusJournal

@Suite struct RecoveryFuzzTests {
    /// `Found` refuses a record that was not written, or not in that order.
    @Test(arguments: [true, false]) func recoveryInventsNoRecordAndASecondOneChangesNothing(closed: Bool) async throws {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let workload = Workload(segmentBytes: 1536, turns: 21, seed: 3, closes: closed, snapshotPeriod: 100)
        let written = try workload.run(on: volume, scheduler, try Found(volume)).appended
        let files = volume.contents.sorted { $0.key < $1.key }
        var mutator = Mutator(files.map(\.value))
        var (recovered, refused) = (0, 0)
        for round in 0..<Mutator.rounds(1000) {
            await Task.yield()
            let disk = volume.survivor(.everything, VirtualScheduler())
            let (name, content) = files[mutator.number(below: files.count)]
            disk.set(name, mutator.changed(content))
            let first: Found
            do {
                first = try Found(disk)
            } catch is JournalRejection {
                refused += 1
                continue
            }
            recovered += 1
            let again = disk.survivor(.everything, VirtualScheduler())
            let second = try Found(again)
            #expect(first.numbered <= written && second.numbered == first.numbered, "round \(round)")
            #expect(second.journal.truncation == nil && again.contents == disk.contents, "round \(round)")
        }
        #expect(recovered > 10 && refused > 10)
    }
}
