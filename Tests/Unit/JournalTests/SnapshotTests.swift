import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusJournal

struct SnapshotTests {
    private func fill(_ fixture: JournalFixture, segments: Int) {
        while fixture.journal.status.segments < segments {
            fixture.append(bytes: 300)
            fixture.scheduler.runUntilIdle()
        }
    }

    @Test(arguments: syncPolicies) func segmentsBeforeSnapshotAreRemoved(_ policy: SyncPolicy) throws {
        let fixture = try JournalFixture(sync: policy, segmentBytes: 2048)
        fill(fixture, segments: 4)
        let began = fixture.journal.tryBeginSnapshot()
        #expect(began && fixture.journal.isSnapshotOpen)
        #expect(!fixture.journal.tryBeginSnapshot())
        for _ in 0..<3 { fixture.append(bytes: 50) }
        fixture.scheduler.runUntilIdle()
        #expect(fixture.journal.status.segments >= 4)
        let start = fixture.volume.log.count
        fixture.journal.endSnapshot()
        #expect(!fixture.journal.isSnapshotOpen && !fixture.journal.tryBeginSnapshot())
        fixture.scheduler.runUntilIdle()
        // Under every sync policy, the end marker is synced before any segment is removed. The oldest segment is
        // removed first.
        #expect(fixture.operationCodes(from: start).hasPrefix("ASR"))
        let removed = fixture.volume.log.compactMap { if case .remove(let name) = $0 { name } else { nil } }
        #expect(removed == removed.sorted() && removed.count >= 3)
        #expect(fixture.operationCodes(from: start).hasSuffix("RF"))
        #expect(fixture.journal.status.segments == 1 && fixture.journal.status.snapshots == 1)
        guard case .snapshotEnded(superseded: removed.count)? = fixture.events.last else {
            Issue.record("\(fixture.events)")
            return
        }
        let again = fixture.journal.tryBeginSnapshot()
        #expect(again)
    }

    /// A group is written between two removals, so that records do not wait for all of them.
    @Test func appendsAreInterleavedWithSegmentRemovals() throws {
        let fixture = try JournalFixture(segmentBytes: 2048)
        fill(fixture, segments: 5)
        _ = fixture.journal.tryBeginSnapshot()
        fixture.journal.endSnapshot()
        fixture.journal.whenDurable { _ in
            fixture.append()
            fixture.journal.whenDurable { _ in fixture.append() }
        }
        let start = fixture.volume.log.count
        fixture.scheduler.runUntilIdle()
        #expect(fixture.operationCodes(from: start).contains("RASRAS"))
    }

    @Test func abandonedSnapshotIsRecoveredAsIncomplete() throws {
        let fixture = try JournalFixture(segmentBytes: 2048)
        fill(fixture, segments: 3)
        _ = fixture.journal.tryBeginSnapshot()
        fixture.append(bytes: 33)
        fixture.scheduler.runUntilIdle()
        fixture.journal.abandonSnapshot()
        fixture.journal.abandonSnapshot()
        #expect(!fixture.journal.isSnapshotOpen)
        let began = fixture.journal.tryBeginSnapshot()
        #expect(began)
        fixture.append(bytes: 44)
        fixture.journal.endSnapshot()
        fixture.append(bytes: 55)
        fixture.scheduler.runUntilIdle()
        _ = fixture.journal.tryBeginSnapshot()
        fixture.append(bytes: 66)
        fixture.scheduler.runUntilIdle()
        var items: [String] = []
        let recovered = try Journal.recover(fixture.volume, identity: owner) { item in
            switch item {
            case .record(let bytes, _, _, _): items.append("\(bytes.count)")
            case .snapshotBegan(let number, let isComplete): items.append("begin \(number) \(isComplete)")
            case .snapshotEnded(let number): items.append("end \(number)")
            }
        }
        #expect(items == ["begin 2 true", "44", "end 2", "55", "begin 3 false", "66"])
        #expect(recovered.snapshot == 3)
    }

    @Test func snapshotIsWantedWhenJournalOutgrowsLiveData() throws {
        let fixture = try JournalFixture(segmentBytes: 2048)
        #expect(!fixture.journal.needsSnapshot(liveBytes: 0))
        while fixture.journal.status.bytesOnDisk <= 4096 {
            #expect(!fixture.journal.needsSnapshot(liveBytes: 0))
            fixture.append(bytes: 100)
            fixture.scheduler.runUntilIdle()
        }
        #expect(fixture.journal.needsSnapshot(liveBytes: 0))
        #expect(fixture.journal.needsSnapshot(liveBytes: fixture.journal.status.bytesOnDisk / 2 - 1))
        #expect(!fixture.journal.needsSnapshot(liveBytes: fixture.journal.status.bytesOnDisk / 2 + 1))
        #expect(!fixture.journal.needsSnapshot(liveBytes: .max))
        _ = fixture.journal.tryBeginSnapshot()
        #expect(!fixture.journal.needsSnapshot(liveBytes: 0))
        fixture.append(bytes: 6000)
        fixture.journal.endSnapshot()
        fixture.scheduler.runUntilIdle()
        // The snapshot alone exceeds two segments, so the journal must grow by half before the next snapshot is
        // worthwhile.
        #expect(fixture.journal.status.bytesOnDisk > 4096)
        #expect(!fixture.journal.needsSnapshot(liveBytes: 0))
        var bytesSinceSnapshot = 0
        while !fixture.journal.needsSnapshot(liveBytes: 0) {
            fixture.append(bytes: 100)
            fixture.scheduler.runUntilIdle()
            bytesSinceSnapshot += 164
        }
        #expect((3000...3400).contains(bytesSinceSnapshot))

        // A new process reaches the same decision.
        let second = try JournalFixture(segmentBytes: 2048, on: fixture.volume)
        #expect(second.journal.needsSnapshot(liveBytes: 0))
    }

    /// Writing 2,000 records, of which at most 20 are live, never takes more than a few segments.
    @Test func diskUsageIsProportionalToLiveData() throws {
        let fixture = try JournalFixture(segmentBytes: 4096)
        var peakBytes = 0
        for _ in 0..<2000 {
            fixture.append(bytes: 100)
            if fixture.journal.needsSnapshot(liveBytes: 20 * 120), fixture.journal.tryBeginSnapshot() {
                for _ in 0..<20 { fixture.append(bytes: 100) }
                fixture.journal.endSnapshot()
            }
            fixture.scheduler.runUntilIdle()
            peakBytes = max(peakBytes, fixture.volume.contents.values.reduce(0) { $0 + $1.count })
        }
        #expect(peakBytes < 5 * 4096)
        #expect(fixture.journal.status.snapshots > 20)
    }
}
