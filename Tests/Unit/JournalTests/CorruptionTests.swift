import ApusEventLoop
import ApusMutator
import ApusPrimitives
import Testing

@testable import ApusJournal

/// Tests how recovery handles flipped bits and missing data.
///
/// Each round yields to other tests, some of which are timing-sensitive.
@Suite(.serialized) struct CorruptionTests {
    /// Writes a journal of about 4 KiB in several segments, including a snapshot. Unless `closed`, the journal ends as
    /// after a power loss.
    private func makeJournalVolume(closed: Bool) throws -> (MemoryVolume, numbered: Int) {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let workload = Workload(segmentBytes: 1536, turns: 21, seed: 3, closes: closed, snapshotPeriod: 100)
        let result = try workload.run(on: volume, scheduler, try RecoveryResult(volume))
        #expect(result.durable == result.appended)
        return (volume, result.appended)
    }

    private func totalBytes(_ volume: MemoryVolume) -> Int { volume.contents.values.reduce(0) { $0 + $1.count } }

    /// Locates the last group, which no durability watermark covers.
    private func lastGroup(_ volume: MemoryVolume) throws -> (file: String, range: Range<Int>, records: Int) {
        let check = try JournalCheck(volume, expectedOwner: owner, checkingRecords: true)
        let last = try #require(check.last)
        let content = try #require(volume.contents[last.file])
        return content.withUnsafeBytes { file in
            let location = GroupCodec.Location(store: owner.store, segment: last.number)
            var offset = SegmentHeader.bytes
            var result = (last.file, offset..<offset, 0)
            while offset < last.bytes, let group = try? GroupCodec.readHeader(in: file, at: offset, location: location)
            {
                result = (last.file, offset..<group.endOffset(from: offset), group.count)
                offset = group.endOffset(from: offset)
            }
            return result
        }
    }

    /// Segment numbers start at 1, and every segment number needs a successor.
    @Test(arguments: ["journal-0000000000000000", "journal-ffffffffffffffff"])
    func fileWithOutOfRangeSegmentNumberIsIgnored(name: String) throws {
        #expect(SegmentName.segmentNumber(fromFileName: name) == nil)
        let volume = MemoryVolume(VirtualScheduler())
        volume.setContent(name, [])
        let check = try JournalCheck(volume, expectedOwner: owner, checkingRecords: true)
        #expect(check.rejection == nil && check.segments.isEmpty)
    }

    /// Flips every bit of the journal. Corruption below the durability watermark is rejected with its offset, and a
    /// corrupt last group is truncated and reported. Recovery never returns a wrong record, and never loses more than
    /// the last group.
    @Test(arguments: [true, false]) func everyFlippedBitIsDetected(closed: Bool) async throws {
        let (volume, numbered) = try makeJournalVolume(closed: closed)
        #expect((3500...6000).contains(totalBytes(volume)))
        let last = try lastGroup(volume)
        // A closed journal ends with an empty group, whose watermark covers all groups with records.
        #expect(closed ? last.records == 0 : last.records > 0)
        var rejected = 0
        var truncated = 0
        var flippedInLastGroup = 0
        for (file, content) in volume.contents.sorted(by: { $0.key < $1.key }) {
            let isEmpty = content.count == SegmentHeader.bytes
            // A closed journal differs from an unclosed one only in its last group.
            let first = closed ? (file == last.file ? last.range.lowerBound : content.count) : 0
            for bit in TestScale.sample(first * 8..<content.count * 8, every: 7) {
                await Task.yield()
                var flipped = content
                flipped[bit / 8] ^= 1 << UInt8(bit % 8)
                let disk = volume.afterCrash(.everything, VirtualScheduler())
                disk.setContent(file, flipped)
                let isLast = file == last.file && last.range.contains(bit / 8)
                if isLast { flippedInLastGroup += 1 }
                do {
                    let found = try RecoveryResult(disk)
                    guard isLast || isEmpty else {
                        Issue.record(
                            "flipping bit \(bit) of \(file) was not detected; \(found.recordCount) of \(numbered) records were recovered"
                        )
                        continue
                    }
                    let lost = isLast ? last.records : 0
                    if found.recordCount != numbered - lost {
                        Issue.record("\(found.recordCount): bit \(bit) of \(file)")
                    }
                    if isLast, found.journal.truncation?.offset != last.range.lowerBound {
                        Issue.record("unexpected truncation \(found.journal.truncation as Any): bit \(bit) of \(file)")
                    }
                    truncated += isLast ? 1 : 0
                } catch JournalRejection.damaged(let rejectedFile, let offset, _) {
                    rejected += 1
                    guard !isLast, !isEmpty, rejectedFile == file, offset <= bit / 8 else {
                        Issue.record("\(rejectedFile) at \(offset) was rejected: bit \(bit) of \(file)")
                        continue
                    }
                    // The reported offset must be in the group that contains the bit, not in an earlier group.
                    #expect(bit / 8 - offset < 1000)
                } catch {
                    Issue.record("\(error): bit \(bit) of \(file)")
                }
                if !disk.log.isEmpty, isLast == false, !isEmpty { Issue.record("a rejected journal was modified") }
            }
        }
        #expect(truncated == flippedInLastGroup && truncated > 0)
        #expect(TestScale.isQuick || truncated == last.range.count * 8)
        #expect(closed || rejected > TestScale.sample(0..<3000 * 8, every: 7).count)
    }

    /// Recovery truncates the last group at any partial length, and finds all earlier records.
    @Test func partialLastGroupIsTruncated() async throws {
        let (volume, numbered) = try makeJournalVolume(closed: false)
        let last = try lastGroup(volume)
        let content = try #require(volume.contents[last.file])
        for length in last.range {
            await Task.yield()
            let disk = volume.afterCrash(.everything, VirtualScheduler())
            disk.setContent(last.file, Array(content.prefix(length)))
            let found = try RecoveryResult(disk)
            #expect(found.recordCount == numbered - last.records, "\(length) bytes")
            let truncated = length - last.range.lowerBound
            #expect(found.journal.truncation?.bytes == (truncated == 0 ? nil : truncated), "\(length) bytes")
            #expect(disk.contents[last.file]?.count == last.range.lowerBound, "\(length) bytes")
        }
    }

    /// A group in a later segment records how long the truncated segment was.
    @Test func truncatedEarlierSegmentIsRejected() async throws {
        let (volume, _) = try makeJournalVolume(closed: true)
        let check = try JournalCheck(volume, expectedOwner: owner, checkingRecords: true)
        let segment = try #require(check.segments.first { $0.number + 1 == check.last?.number })
        let content = try #require(volume.contents[segment.file])
        for length in 0..<content.count {
            await Task.yield()
            let disk = volume.afterCrash(.everything, VirtualScheduler())
            disk.setContent(segment.file, Array(content.prefix(length)))
            let rejection = #expect(throws: JournalRejection.self, "\(length) bytes") { try RecoveryResult(disk) }
            guard case .damaged(segment.file, let offset, _) = rejection else {
                Issue.record("\(rejection as Any)")
                continue
            }
            #expect(offset <= length)
        }
    }

    /// Only the header of the last group reached the disk, and its watermark shows that the previous group was durable.
    @Test func headerOfTornGroupProvesPreviousGroupWasDurable() throws {
        let (volume, numbered) = try makeJournalVolume(closed: false)
        let last = try lastGroup(volume)
        var content = try #require(volume.contents[last.file])
        content.removeLast(content.count - last.range.lowerBound - GroupCodec.headerBytes)
        let torn = volume.afterCrash(.everything, VirtualScheduler())
        torn.setContent(last.file, content)
        #expect(try RecoveryResult(torn).recordCount == numbered - last.records)
        content[last.range.lowerBound - 1] ^= 1
        volume.setContent(last.file, content)
        #expect(throws: JournalRejection.self) { try RecoveryResult(volume) }
    }

    /// Writes two groups to the first segment, and one group that no watermark covers to the second.
    private func makeTwoSegmentVolume() throws -> MemoryVolume {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let journal = Journal(
            try RecoveryResult(volume).journal, on: volume, scheduler: scheduler,
            settings: JournalSettings(segmentBytes: 1024), observe: { _ in })
        journal.start()
        for _ in 0..<3 {
            #expect(journal.append([UInt8](repeating: 1, count: 300)))
            scheduler.runUntilIdle()
        }
        return volume
    }

    /// Corrupts both the last group of a segment and the only group of the next segment, whose watermark would cover
    /// it.
    @Test func corruptionBeforeStartedSegmentIsRejectedWithoutWatermark() throws {
        let volume = try makeTwoSegmentVolume()
        for (segment, offset) in [(UInt64(1), 128 + 364), (2, 128)] {
            let file = SegmentName.fileName(for: segment)
            var content = try #require(volume.contents[file])
            for index in offset..<content.count { content[index] = 0 }
            volume.setContent(file, content)
        }
        let rejection = #expect(throws: JournalRejection.self) {
            try Journal.recover(volume, identity: owner, onReplayedItem: { _ in })
        }
        guard case .damaged("journal-0000000000000001", 492, _) = rejection else {
            Issue.record("\(rejection as Any)")
            return
        }
    }

    /// The header was synced before the group was written, so its corruption cannot be a torn write, even though no
    /// watermark covers the group.
    @Test func corruptSegmentHeaderBeforeGroupIsRejected() async throws {
        let volume = try makeTwoSegmentVolume()
        let file = SegmentName.fileName(for: 2)
        let content = try #require(volume.contents[file])
        for bit in 0..<SegmentHeader.bytes * 8 {
            await Task.yield()
            var flipped = content
            flipped[bit / 8] ^= 1 << UInt8(bit % 8)
            volume.setContent(file, flipped)
            let rejection = #expect(throws: JournalRejection.self) {
                try Journal.recover(volume, identity: owner, onReplayedItem: { _ in })
            }
            guard case .damaged(file, 0, _) = rejection else {
                Issue.record("bit \(bit): \(rejection as Any)")
                continue
            }
        }
        #expect(volume.contents[file]?.count == content.count)
    }

    @Test func missingSegmentIsRejected() throws {
        let (volume, _) = try makeJournalVolume(closed: true)
        let check = try JournalCheck(volume, expectedOwner: owner, checkingRecords: true)
        let last = try #require(check.last).number
        for segment in check.segments where segment.number < last {
            let disk = volume.afterCrash(.everything, VirtualScheduler())
            disk.delete(segment.file)
            let rejection = #expect(throws: JournalRejection.self) { try RecoveryResult(disk) }
            let from = segment.number == check.segments.first?.number ? 1 : segment.number
            #expect(rejection == .missing(from: from, to: segment.number))
            #expect(rejection?.description.contains(segment.file) == true)
        }
    }

    /// A misdirected write puts a group with valid checksums at the wrong offset.
    @Test func groupAtWrongOffsetIsRejected() throws {
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let journal = Journal(
            try RecoveryResult(volume).journal, on: volume, scheduler: scheduler, settings: JournalSettings(),
            observe: { _ in })
        journal.start()
        for number in 0..<3 {
            #expect(journal.append([UInt8](repeating: UInt8(number), count: 20)))
            scheduler.runUntilIdle()
        }
        let file = SegmentName.fileName(for: 1)
        var content = try #require(volume.contents[file])
        let size = GroupCodec.headerBytes + GroupCodec.recordHeaderBytes + 20
        let first = SegmentHeader.bytes..<SegmentHeader.bytes + size
        let second = first.upperBound..<first.upperBound + size
        content.replaceSubrange(second, with: content[first])
        volume.setContent(file, content)
        let rejection = #expect(throws: JournalRejection.self) {
            try Journal.recover(volume, identity: owner, onReplayedItem: { _ in })
        }
        guard case .damaged(file, second.lowerBound, _) = rejection else {
            Issue.record("\(rejection as Any)")
            return
        }
    }

    /// A task's payload may contain the bytes of a journal. After a torn write, recovery must not mistake them for
    /// groups.
    @Test func groupsEmbeddedInRecordPayloadAreIgnored() throws {
        let (other, _) = try makeJournalVolume(closed: false)
        let payload = try #require(other.contents[try lastGroup(other).file])
        let scheduler = VirtualScheduler()
        let volume = MemoryVolume(scheduler)
        let journal = Journal(
            try RecoveryResult(volume).journal, on: volume, scheduler: scheduler, settings: JournalSettings(),
            observe: { _ in })
        journal.start()
        #expect(journal.append([1, 2, 3]))
        scheduler.runUntilIdle()
        #expect(journal.append(payload))
        scheduler.runUntilIdle()
        let file = SegmentName.fileName(for: 1)
        let content = try #require(volume.contents[file])
        volume.setContent(file, content.dropLast(1))
        var records: [[UInt8]] = []
        let recovered = try Journal.recover(volume, identity: owner) { item in
            if case .record(let bytes, _, _, _) = item { records.append(Array(bytes)) }
        }
        #expect(records == [[1, 2, 3]])
        #expect(
            recovered.truncation?.bytes == payload.count + GroupCodec.headerBytes + GroupCodec.recordHeaderBytes - 1)
    }
}
