import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusJournal

/// A journal on an in-memory volume. Records the journal's events and the results of its durability completions.
final class JournalFixture {
    let scheduler = VirtualScheduler()
    let volume: MemoryVolume
    let journal: Journal
    var events: [JournalEvent] = []
    var completions: [Bool] = []

    init(
        sync: SyncPolicy = .always, segmentBytes: Int = 64 << 10, capacity: Int = .max, on disk: MemoryVolume? = nil
    ) throws {
        volume = disk?.afterCrash(.everything, scheduler) ?? MemoryVolume(scheduler)
        volume.capacity = capacity
        let recovered = try Journal.recover(volume, identity: owner, onReplayedItem: { _ in })
        let sink = EventSink()
        journal = Journal(
            recovered, on: volume, scheduler: scheduler,
            settings: JournalSettings(sync: sync, segmentBytes: segmentBytes), observe: { sink.record($0) })
        sink.fixture = self
        journal.start()
        scheduler.runUntilIdle()
    }

    private final class EventSink {
        weak var fixture: JournalFixture?
        func record(_ event: JournalEvent) { fixture?.events.append(event) }
    }

    @discardableResult
    func append(bytes: Int = 10) -> Bool {
        let isAccepted = journal.append([UInt8](repeating: 7, count: bytes))
        if isAccepted { journal.whenDurable { [self] in completions.append($0) } }
        return isAccepted
    }

    /// Returns one letter per file operation since `start`: C (create), A (append), T (truncate), W (rewrite), S
    /// (sync), N (rename), R (remove), F (sync the directory).
    func operationCodes(from start: Int) -> String {
        volume.log[start...].map { operation in
            switch operation {
            case .create: "C"
            case .append: "A"
            case .pad: ""
            case .truncate: "T"
            case .rewrite: "W"
            case .sync: "S"
            case .rename: "N"
            case .link: "L"
            case .remove, .unlink: "R"
            case .syncDirectory: "F"
            }
        }.joined()
    }

    var diskFullEvents: [Bool] {
        events.compactMap { event in
            switch event {
            case .full: true
            case .spaceAvailable: false
            case .failed, .clockCorrectionFailed, .damaged, .snapshotEnded: nil
            }
        }
    }
}

struct JournalTests {
    @Test(arguments: syncPolicies) func appendedRecordsAreRecovered(_ policy: SyncPolicy) throws {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let result = try Workload(policy: policy).run(on: volume, scheduler, try RecoveryResult(volume))
        #expect(result.closed == true)
        #expect(result.durable == result.appended)
        let found = try RecoveryResult(volume.afterCrash(.synced, scheduler))
        #expect(found.recordCount == result.appended)
        #expect(found.journal.truncation == nil && found.snapshots == 1 && !found.journal.isNew)
    }

    @Test func newJournalPreparesFirstSegmentImmediately() throws {
        let fixture = try JournalFixture()
        #expect(fixture.operationCodes(from: 0) == "CASF")
        let again = try RecoveryResult(fixture.volume.afterCrash(.synced, fixture.scheduler))
        #expect(again.journal.isNew && again.journal.prepared == 1)
    }

    // MARK: - Group commit

    @Test func appendsInOneTurnFormOneGroup() throws {
        let fixture = try JournalFixture()
        let start = fixture.volume.log.count
        for _ in 0..<100 { fixture.append() }
        #expect(fixture.completions.isEmpty && fixture.volume.log.count == start)
        fixture.scheduler.runUntilIdle()
        #expect(fixture.operationCodes(from: start) == "AS")
        #expect(fixture.completions == [Bool](repeating: true, count: 100))
        #expect(fixture.journal.status.groups == 1 && fixture.journal.status.meanRecordsPerGroup == 100)
    }

    /// Records appended from a completion go into the next group.
    @Test func appendsFromCompletionFormNextGroup() throws {
        let fixture = try JournalFixture()
        let start = fixture.volume.log.count
        fixture.append()
        fixture.journal.whenDurable { _ in for _ in 0..<10 { fixture.append() } }
        fixture.scheduler.runUntilIdle()
        #expect(fixture.operationCodes(from: start) == "ASAS")
        #expect(fixture.completions.count == 11)
        #expect(fixture.journal.status.groups == 2 && fixture.journal.status.records == 11)
    }

    @Test func groupSizeIsBounded() throws {
        let fixture = try JournalFixture(segmentBytes: 64 << 20)
        for _ in 0..<5 { fixture.append(bytes: 1 << 20) }
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions.count == 5)
        #expect(fixture.journal.status.groups == 2)
    }

    @Test func completionIsAsynchronousEvenWithNothingToWrite() throws {
        let fixture = try JournalFixture()
        fixture.journal.whenDurable { fixture.completions.append($0) }
        #expect(fixture.completions.isEmpty)
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions == [true])
    }

    @Test func maximumSizeRecordGetsItsOwnSegment() throws {
        let fixture = try JournalFixture(segmentBytes: 4096)
        fixture.append()
        fixture.append(bytes: Limits.journalRecordBytes)
        fixture.append()
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions == [true, true, true])
        var sizes: [Int] = []
        _ = try Journal.recover(fixture.volume, identity: owner) { item in
            if case .record(let bytes, _, _, _) = item { sizes.append(bytes.count) }
        }
        #expect(sizes == [10, Limits.journalRecordBytes, 10])
    }

    // MARK: - Policies

    @Test func intervalPolicySyncsOnceForManyGroups() throws {
        let fixture = try JournalFixture(sync: .interval(.milliseconds(200)))
        let start = fixture.volume.log.count
        for _ in 0..<3 {
            fixture.append()
            fixture.scheduler.advance(.milliseconds(50))
        }
        #expect(fixture.operationCodes(from: start) == "AAA")
        #expect(fixture.completions == [true, true, true])
        #expect(fixture.journal.status.durable < fixture.journal.status.written)
        fixture.scheduler.advance(.milliseconds(50))
        #expect(fixture.operationCodes(from: start) == "AAAS")
        #expect(fixture.journal.status.durable == fixture.journal.status.written)
    }

    @Test func neverPolicySyncsOnlyAtSegmentEnd() throws {
        let fixture = try JournalFixture(sync: .never, segmentBytes: 1024)
        let start = fixture.volume.log.count
        for _ in 0..<4 {
            fixture.append(bytes: 200)
            fixture.scheduler.advance(.seconds(10))
        }
        // Two groups, preparation of the next segment, a third group, the sync at the end of the segment, and the
        // fourth group.
        #expect(fixture.operationCodes(from: start) == "AACASFASA")
    }

    /// After one idle second, the journal writes a watermark that covers the last group, so that corruption of that
    /// group is detected.
    @Test func idleJournalWritesWatermarkOnce() throws {
        let fixture = try JournalFixture()
        fixture.append()
        fixture.scheduler.runUntilIdle()
        let watermark = try JournalInspection(fixture.volume).highestWatermark
        #expect(watermark == JournalPosition(segment: 1, offset: SegmentHeader.bytes))
        let end = fixture.journal.status.durable
        let start = fixture.volume.log.count
        fixture.scheduler.advance(.seconds(60))
        #expect(fixture.operationCodes(from: start) == "AS")
        let later = try JournalInspection(fixture.volume).highestWatermark
        #expect(later == end)
    }

    // MARK: - Bounds

    @Test func recordsOverBufferLimitAreRejected() async throws {
        let fixture = try JournalFixture(segmentBytes: 64 << 20)
        fixture.volume.errorInjector = { _, operation in if case .append = operation { ENOSPC } else { nil } }
        var accepted = 0
        while fixture.append(bytes: 8 << 20) {
            await Task.yield()
            accepted += 1
            let isHalf = accepted * (8 << 20) >= Limits.journalBufferBytes / 2
            #expect(fixture.journal.isCongested == isHalf)
            fixture.scheduler.runUntilIdle()
        }
        #expect(accepted == 15)
        #expect(!fixture.journal.canAppend(bytes: 8 << 20) && fixture.journal.canAppend(bytes: 7 << 20))
        #expect(!fixture.journal.canAppend(bytes: 0, records: 1 << 20))
        #expect(fixture.completions.isEmpty)
        fixture.volume.errorInjector = { _, _ in nil }
        fixture.scheduler.advance(.seconds(2))
        #expect(fixture.completions == [Bool](repeating: true, count: 15))
        #expect(!fixture.journal.isCongested && fixture.journal.status.bufferedBytes == 0)
    }

    @Test func tooManyWaitersCauseCongestion() throws {
        let fixture = try JournalFixture()
        #expect(fixture.append())
        for _ in 1..<Limits.journalWaiters {
            #expect(!fixture.journal.isCongested)
            fixture.journal.whenDurable { _ in }
        }
        #expect(fixture.journal.isCongested)
        fixture.scheduler.runUntilIdle()
        #expect(!fixture.journal.isCongested)
    }

    // MARK: - Failure and closing

    @Test func failureIsReportedOnceAndIsPermanent() throws {
        let fixture = try JournalFixture()
        fixture.append()
        fixture.append()
        fixture.volume.errorInjector = { _, operation in if case .sync = operation { EIO } else { nil } }
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions == [false, false])
        #expect(fixture.journal.status.failure?.code == EIO)
        #expect(fixture.events.count == 1)
        let operations = fixture.volume.log.count
        #expect(!fixture.append())
        fixture.journal.whenDurable { fixture.completions.append($0) }
        fixture.journal.close { fixture.completions.append($0) }
        #expect(!fixture.journal.tryBeginSnapshot() && !fixture.journal.needsSnapshot(liveBytes: 0))
        fixture.journal.endSnapshot()
        fixture.scheduler.advance(.seconds(60))
        #expect(fixture.completions == [false, false, false, false])
        #expect(fixture.volume.log.count == operations)
        #expect(fixture.events.count == 1)
    }

    @Test(arguments: syncPolicies) func closeWritesSyncsAndRecordsWatermark(_ policy: SyncPolicy) throws {
        let fixture = try JournalFixture(sync: policy)
        fixture.append()
        fixture.journal.close { fixture.completions.append($0) }
        fixture.journal.close { fixture.completions.append($0) }
        #expect(!fixture.append())
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions == [true, true, true])
        fixture.journal.close { fixture.completions.append($0) }
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions.count == 4)
        let disk = fixture.volume.afterCrash(.synced, fixture.scheduler)
        let inspection = try JournalInspection(disk)
        let segment = try #require(inspection.segments.first)
        #expect(segment.records == 1)
        // The watermark covers all groups with records. Only one empty group follows it.
        #expect(inspection.highestWatermark?.offset == segment.bytes - GroupCodec.headerBytes)
    }

    @Test func closeFailsWhenDiskIsFull() throws {
        let fixture = try JournalFixture()
        fixture.volume.errorInjector = { _, operation in if case .append = operation { ENOSPC } else { nil } }
        fixture.append()
        fixture.scheduler.runUntilIdle()
        fixture.journal.close { fixture.completions.append($0) }
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions == [false, false])
        #expect(fixture.events.count == 1 && fixture.diskFullEvents == [true])
    }

    // MARK: - Reopening

    @Test func reopenedJournalContinuesInLastSegment() throws {
        let first = try JournalFixture()
        first.append()
        first.journal.close { _ in }
        first.scheduler.runUntilIdle()
        let second = try JournalFixture(on: first.volume)
        second.append()
        second.scheduler.runUntilIdle()
        let inspection = try JournalInspection(second.volume)
        #expect(inspection.segments.map(\.records) == [2, 0])
        #expect(inspection.segments.map(\.role) == [.inUse, .prepared])
    }

    @Test func journalOfAnotherNodeOrStoreIsRejected() throws {
        let fixture = try JournalFixture()
        fixture.append()
        fixture.scheduler.runUntilIdle()
        for other in [
            StoreHolder(name: name("node-2"), store: owner.store), StoreHolder(name: owner.name, store: StoreID(1)),
        ] {
            let rejection = #expect(throws: JournalRejection.self) {
                try Journal.recover(fixture.volume, identity: other, onReplayedItem: { _ in })
            }
            #expect(rejection == .foreign(file: SegmentName.fileName(for: 1), owner: owner, expected: other))
            #expect(rejection?.description.contains("belongs to node node-1 (store 0123456789abcdef)") == true)
        }
    }

    @Test func futureFormatIsRejected() throws {
        let fixture = try JournalFixture()
        fixture.append()
        fixture.scheduler.runUntilIdle()
        let file = SegmentName.fileName(for: 1)
        var content = try #require(fixture.volume.contents[file])
        content[9] = 3
        content.overwriteInteger(content.withUnsafeBytes { CRC32C.checksum(of: $0.slice(0..<124)) }, at: 124)
        fixture.volume.setContent(file, content)
        let rejection = #expect(throws: JournalRejection.self) {
            try Journal.recover(fixture.volume, identity: owner, onReplayedItem: { _ in })
        }
        #expect(rejection == .unsupportedVersion(file: file, version: 3, known: 2))
    }

    /// A callback that cannot decode a record aborts the recovery before any file is modified.
    @Test func errorInRecoveryCallbackLeavesJournalUnchanged() throws {
        let fixture = try JournalFixture()
        fixture.append()
        fixture.scheduler.runUntilIdle()
        let disk = fixture.volume.afterCrash(.everything, fixture.scheduler)
        disk.setContent(SegmentName.fileName(for: 1), (disk.contents[SegmentName.fileName(for: 1)] ?? []) + [1, 2, 3])
        #expect(throws: InvariantViolation.self) {
            try Journal.recover(disk, identity: owner) { _ in throw InvariantViolation(description: "unknown record") }
        }
        #expect(disk.log.isEmpty)
    }
}

extension JournalStatus {
    /// The average number of records per group. Zero before the first group is written.
    var meanRecordsPerGroup: Double { groups == 0 ? 0 : Double(records) / Double(groups) }
}
