import ApusEventLoop
import ApusPrimitives
import Foundation
import Testing

@testable import ApusJournal

struct JournalInspectionTests {
    @Test func emptyDirectoryReportsNoJournal() throws {
        let inspection = try JournalInspection(MemoryVolume(VirtualScheduler()))
        #expect(inspection.reportText() == "No journal found.\n")
        #expect(inspection.owner == nil && inspection.rejection == nil)
    }

    @Test func reportListsEachSegment() throws {
        let fixture = try JournalFixture(segmentBytes: 1024)
        for _ in 0..<3 {
            fixture.append(bytes: 300)
            fixture.scheduler.runUntilIdle()
        }
        fixture.journal.close { _ in }
        fixture.scheduler.runUntilIdle()
        #expect(
            try JournalInspection(fixture.volume).reportText() == """
                Journal of node-1, store 0123456789abcdef

                segment                   bytes  groups  records  record bytes  first written             last written
                journal-0000000000000001    856       2        2           600  2023-11-14T22:13:21.000Z  \
                2023-11-14T22:13:21.000Z
                journal-0000000000000002    548       2        1           300  2023-11-14T22:13:21.000Z  \
                2023-11-14T22:13:21.000Z

                No complete snapshot: the journal contains every record since it was created
                Synced to disk at least up to journal-0000000000000002 offset 492
                Intact: the node can start from this journal

                """)
        #expect(fixture.volume.log.count == fixture.volume.completed)
    }

    @Test func corruptionAndTornTailAreReportedWithOffsets() throws {
        let fixture = try JournalFixture()
        for _ in 0..<3 {
            fixture.append(bytes: 100)
            fixture.scheduler.runUntilIdle()
        }
        let file = SegmentName.fileName(for: 1)
        let content = try #require(fixture.volume.contents[file])
        let size = 100 + GroupCodec.headerBytes + GroupCodec.recordHeaderBytes
        let operations = fixture.volume.log.count

        fixture.volume.setContent(file, content.dropLast(10))
        let torn = try JournalInspection(fixture.volume)
        #expect(torn.tornTail == JournalTruncation(file: file, offset: 128 + 2 * size, bytes: size - 10))
        #expect(torn.rejection == nil)
        #expect(
            torn.reportText().contains(
                "The node will discard an incomplete write when it starts: "
                    + "the last \(size - 10) bytes of \(file), from offset \(128 + 2 * size)"))

        var damaged = content
        damaged[128 + size + 80] ^= 1
        fixture.volume.setContent(file, damaged)
        let inspection = try JournalInspection(fixture.volume)
        guard case .damaged(file, let offset, _) = inspection.rejection else {
            Issue.record("\(inspection.rejection as Any)")
            return
        }
        #expect(offset == 128 + size)
        #expect(inspection.segments[0].intactBytes == offset)
        #expect(inspection.segments[0].intactAfterFlaw == 128 + 2 * size)
        #expect(
            inspection.reportText().contains(
                "\(file) offset \(offset): checksum mismatch in a record group; the next intact record group is at offset "
                    + "\(128 + 2 * size)\n"))
        #expect(
            inspection.reportText().contains(
                "The node cannot use this journal: \(file) is damaged at offset \(offset): "))
        #expect(fixture.volume.log.count == operations, "an inspection changes nothing")
    }

    /// The record's bytes changed in memory before the group's checksum was computed. Both recovery and inspection
    /// detect that.
    @Test func recordCorruptedInMemoryIsRejected() throws {
        let fixture = try JournalFixture()
        var group = [UInt8](repeating: 0, count: GroupCodec.headerBytes)
        GroupCodec.appendRecord([1, 2, 3, 4], to: &group)
        group[group.count - 1] ^= 1
        GroupCodec.fillInHeader(
            of: &group, kind: .records, recordCount: 1, durablePosition: JournalPosition(segment: 1, offset: 128),
            writtenAt: 1_700_000_000_000_000, snapshotNumber: 0,
            location: GroupCodec.Location(store: owner.store, segment: 1),
            offset: 128)
        let file = SegmentName.fileName(for: 1)
        fixture.volume.setContent(file, (fixture.volume.contents[file] ?? []) + group)
        #expect(try JournalInspection(fixture.volume).rejection != nil)
        #expect(throws: JournalRejection.self) {
            try Journal.recover(fixture.volume, identity: owner, onReplayedItem: { _ in })
        }
    }

    @Test func quarantineMovesWholeJournal() async throws {
        try await withTemporaryDirectory { directory in
            try await withLoop { loop in
                let journal = try Journal.open(directory, on: loop, JournalSettings(segmentBytes: 1024))
                for number in 0..<20 {
                    let _: Bool = await loop.wait { done in
                        _ = journal.value.append(TestRecord.numbered(number).bytes)
                        journal.value.whenDurable(done)
                    }
                }
                let _: Bool = await loop.wait { journal.value.close($0) }
            }
            let volume = DiskVolume(directory)
            try volume.replaceBlocking("disk", with: [1])
            try volume.replaceBlocking("other", with: [2])
            let before = try volume.listFileNames()
            let time = Timestamp(milliseconds: 1_700_000_000_123)
            let moved = try volume.quarantineJournal(additionalFiles: ["disk", "missing"], at: time)
            #expect(moved.directory == "damaged-20231114T221320.123Z")
            #expect(moved.files.sorted() == before.filter { $0 != "other" }.sorted())
            #expect(moved.files.last == "disk")
            #expect(try volume.listFileNames() == ["other"])
            let quarantine = DiskVolume(directory + "/" + moved.directory)
            #expect(try quarantine.listFileNames() == before.filter { $0 != "other" })
            #expect(try Journal.records(directory + "/" + moved.directory).count == 20)
            // A new journal can start, even under another identity, and a second quarantine uses a different directory.
            let other = StoreHolder(name: owner.name, store: StoreID(99))
            let recovered = try Journal.recover(volume, identity: other, onReplayedItem: { _ in })
            #expect(recovered.isNew)
            let again = try volume.quarantineJournal(additionalFiles: [], at: time)
            #expect(again.directory == "damaged-20231114T221320.123Z-2")
            #expect(again.files == [])
        }
    }
}
