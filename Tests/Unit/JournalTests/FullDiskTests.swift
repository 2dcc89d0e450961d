import ApusEventLoop
import ApusPrimitives
import Glibc
import Testing

@testable import ApusJournal

struct FullDiskTests {
    /// The disk holds slightly more than one segment, so the second segment cannot be reserved.
    @Test(arguments: syncPolicies) func reservedSpaceStillAcceptsOutcomesWhenDiskIsFull(_ policy: SyncPolicy) throws {
        let fixture = try JournalFixture(sync: policy, segmentBytes: 8192, capacity: 10_000)
        while !fixture.journal.isFull {
            #expect(fixture.append(bytes: 100))
            fixture.scheduler.runUntilIdle()
        }
        #expect(fixture.diskFullEvents == [true])
        #expect(!fixture.completions.contains(false))
        #expect(fixture.journal.reservedBytesLeft > 8192 / 2 - 200)

        // Records that fit in the reserved space become durable even though the disk is full.
        let before = fixture.completions.count
        let outcomes = fixture.journal.reservedBytesLeft / (100 + GroupCodec.headerBytes + GroupCodec.recordHeaderBytes)
        #expect(outcomes > 20)
        for _ in 0..<outcomes {
            fixture.append(bytes: 100)
            fixture.scheduler.runUntilIdle()
        }
        #expect(fixture.completions.count == before + outcomes)
        #expect(fixture.journal.isFull)

        // Further records wait without being acknowledged, and the journal on disk stays intact throughout.
        let durable = fixture.completions.count
        for _ in 0..<50 {
            #expect(fixture.append(bytes: 100))
            fixture.scheduler.advance(.milliseconds(700))
            var records = 0
            _ = try Journal.recover(fixture.volume.afterCrash(.everything, fixture.scheduler), identity: owner) {
                item in
                if case .record = item { records += 1 }
            }
            #expect(records == fixture.completions.count)
        }
        #expect(fixture.completions.count < durable + 30)
        #expect(fixture.journal.status.outOfSpaceErrors > 30)

        fixture.volume.capacity = 100_000
        fixture.scheduler.advance(.seconds(1))
        #expect(fixture.completions == [Bool](repeating: true, count: durable + 50))
        #expect(!fixture.journal.isFull)
        #expect(fixture.diskFullEvents == [true, false])
        var records = 0
        _ = try Journal.recover(fixture.volume.afterCrash(.everything, fixture.scheduler), identity: owner) { item in
            if case .record = item { records += 1 }
        }
        #expect(records == durable + 50)
    }

    /// On a file system that cannot reserve space, group writes repeatedly fail part way, and the journal still
    /// recovers.
    @Test func fullDiskWithoutReservationsCorruptsNothing() throws {
        let fixture = try JournalFixture(segmentBytes: 2048)
        fixture.volume.ignoresReservations = true
        fixture.volume.capacity = 6000
        for _ in 0..<80 {
            #expect(fixture.append(bytes: 100))
            fixture.scheduler.advance(.milliseconds(300))
            fixture.volume.capacity += 40
        }
        #expect(!fixture.completions.contains(false) && fixture.completions.count < 80)
        // Failed attempts must not leave a trail of empty segments.
        let empty = try JournalInspection(fixture.volume).segments.filter { $0.records == 0 }
        #expect(empty.count <= 2)
        fixture.volume.capacity = 100_000
        fixture.scheduler.advance(.seconds(3))
        #expect(fixture.completions.count == 80)
        #expect(!fixture.journal.isFull)
        #expect(fixture.diskFullEvents.first == true && fixture.diskFullEvents.last == false)
    }

    /// A journal that starts on a full disk can still use its reserved space.
    @Test func startOnFullDiskReportsFullImmediately() throws {
        let first = try JournalFixture(segmentBytes: 8192)
        first.append()
        first.journal.close { _ in }
        first.scheduler.runUntilIdle()
        first.volume.capacity = first.volume.usedBytes + 1000
        let second = try JournalFixture(segmentBytes: 8192, capacity: first.volume.usedBytes + 1000, on: first.volume)
        #expect(second.journal.isFull && second.diskFullEvents == [true])
        second.append()
        second.scheduler.runUntilIdle()
        #expect(second.completions == [true])
        second.volume.capacity = 100_000
        second.scheduler.advance(.seconds(1))
        #expect(!second.journal.isFull)
    }

    /// If the next segment is already reserved, a group that did not fit is written there without a retry delay.
    @Test func failedGroupMovesToPreparedSegmentImmediately() throws {
        let fixture = try JournalFixture(segmentBytes: 2048)
        fixture.append(bytes: 1000)
        fixture.scheduler.runUntilIdle()
        #expect(fixture.journal.status.segments == 1 && fixture.journal.reservedBytesLeft > 2048)
        fixture.volume.faults[fixture.volume.log.count] = .error(ENOSPC, keeping: 30)
        fixture.append(bytes: 10)
        let start = fixture.volume.log.count
        fixture.scheduler.runUntilIdle()
        #expect(fixture.completions == [true, true])
        #expect(fixture.operationCodes(from: start) == "ATSAS")
        #expect(fixture.journal.status.segments == 2)
        #expect(fixture.diskFullEvents == [true, false])
    }

    /// Truncation releases the segment's reserved space, so the journal must prepare the next segment right away.
    @Test func truncatedSegmentLosesItsReservation() throws {
        let fixture = try JournalFixture(segmentBytes: 8192)
        fixture.append(bytes: 100)
        fixture.scheduler.runUntilIdle()
        #expect(fixture.journal.reservedBytesLeft > 7000)
        fixture.volume.faults[fixture.volume.log.count] = .error(ENOSPC, keeping: 30)
        fixture.volume.errorInjector = { _, operation in if case .create = operation { ENOSPC } else { nil } }
        fixture.append(bytes: 10)
        fixture.scheduler.advance(.seconds(5))
        #expect(fixture.completions == [true, true])
        #expect(fixture.journal.reservedBytesLeft == 0 && fixture.journal.isFull)
        fixture.volume.errorInjector = { _, _ in nil }
        fixture.scheduler.advance(.seconds(1))
        #expect(fixture.journal.reservedBytesLeft > 7000 && !fixture.journal.isFull)
        #expect(fixture.diskFullEvents == [true, false])
    }

    /// A small snapshot fits in the reserved space, and allows the older segments to be removed.
    @Test func snapshotFreesSpaceOnFullDisk() throws {
        let fixture = try JournalFixture(segmentBytes: 8192, capacity: 3 * 8192 + 200)
        while !fixture.journal.isFull {
            fixture.append(bytes: 100)
            fixture.scheduler.runUntilIdle()
        }
        #expect(fixture.journal.status.segments == 3)
        #expect(!fixture.journal.needsSnapshot(liveBytes: 4096))
        #expect(fixture.journal.needsSnapshot(liveBytes: 500))
        let began = fixture.journal.tryBeginSnapshot()
        #expect(began)
        fixture.append(bytes: 500)
        fixture.journal.endSnapshot()
        fixture.scheduler.runUntilIdle()
        #expect(fixture.journal.status.segments == 1)
        #expect(!fixture.journal.isFull)
    }
}
