import ApusCBytes
import ApusPrimitives
import Testing

@testable import ApusJournal

/// Checks the on-disk format. The expected bytes were computed by an independent program.
struct FormatTests {
    private func hexadecimal(_ bytes: [UInt8]) -> String {
        bytes.map { ($0 < 16 ? "0" : "") + String($0, radix: 16) }.joined()
    }

    private static let goldenHeader =
        "415055534a524e4c" + "0002" + "06" + "00" + "0123456789abcdef" + "0000000000000007" + "00060a24181e4000"
        + "6e6f64652d31" + String(repeating: "00", count: 82) + "0136a4b3"

    private static let goldenGroup =
        "41505347" + "cea9bf25" + "7391cc27" + "00000013" + "00000000" + "00000002" + "0000000000000006"
        + "0000000000001267" + "00060a24181e4001" + "0000000000000000" + "00000003" + "8f337f99" + "616263" + "00000000"
        + "48674bc7"

    private static let goldenMarker =
        "41505347" + "58b74498" + "00000000" + "00000000" + "00000002" + "00000000" + "0000000000000007"
        + "00000000000000c8" + "00060a24181e4002" + "0000000000000003"

    @Test(
        arguments: [
            ("", 0), ("123456789", 0xE306_9283), ("a", 0xC1D0_4330), ("abc", 0x364B_3FB7),
        ] as [(String, UInt32)])
    func checksumMatchesKnownValues(_ text: String, _ expected: UInt32) {
        #expect(Array(text.utf8).withUnsafeBytes { CRC32C.checksum(of: $0) } == expected)
    }

    /// Uses the test vectors of RFC 3720, appendix B.4.
    @Test func checksumMatchesRFC3720Vectors() {
        let ascending = (0..<32).map { UInt8($0) }
        let cases: [([UInt8], UInt32)] = [
            ([UInt8](repeating: 0, count: 32), 0x8A91_36AA), ([UInt8](repeating: 0xFF, count: 32), 0x62A8_AB43),
            (ascending, 0x46DD_794E), (ascending.reversed(), 0x113F_DB5C),
        ]
        for (bytes, expected) in cases { #expect(bytes.withUnsafeBytes { CRC32C.checksum(of: $0) } == expected) }
    }

    @Test func checksumInstructionAgreesWithThePortableCode() {
        var random = SeededGenerator(seed: 1)
        let bytes = (0..<5000).map { _ in UInt8(truncatingIfNeeded: random.next()) }
        for count in Array(0..<40) + [4096] {
            let (start, state) = (Int(random.next() % 64), UInt32(truncatingIfNeeded: random.next()))
            bytes[start...].withUnsafeBytes {
                #expect(apus_crc32c(state, $0.baseAddress, count) == apus_crc32c_portable(state, $0.baseAddress, count))
            }
        }
    }

    /// The checksum depends neither on the chunk boundaries nor on the memory alignment of the chunks.
    @Test func incrementalChecksumIsIndependentOfChunking() {
        let bytes = (0..<100).map { UInt8(truncatingIfNeeded: $0 &* 37) }
        let whole = bytes.withUnsafeBytes { CRC32C.checksum(of: $0) }
        for first in 0...50 {
            for second in first...first + 20 {
                var checksum = CRC32C()
                bytes.withUnsafeBytes {
                    checksum.update($0.slice(0..<first))
                    checksum.update($0.slice(first..<second))
                    checksum.update($0.slice(second..<100))
                }
                #expect(checksum.value == whole)
            }
        }
    }

    @Test func segmentHeaderMatchesGoldenBytes() throws {
        let header = SegmentHeader(owner: owner, number: 7, createdAt: 1_700_000_000_000_000)
        let bytes = header.encoded()
        #expect(hexadecimal(bytes) == Self.goldenHeader)
        let read = bytes.withUnsafeBytes { file in
            Result { () throws(SegmentHeader.Flaw) in try SegmentHeader(file, number: 7) }
        }
        #expect(try read.get() == header)
    }

    /// A segment never mixes records of two format versions, so new records go into the next segment.
    @Test func journalOfEarlierFormatContinuesInNewSegment() throws {
        let before = try JournalFixture()
        for _ in 0..<3 { before.append() }
        before.scheduler.runUntilIdle()
        for (name, file) in before.volume.files {
            guard let number = SegmentName.segmentNumber(fromFileName: name) else { continue }
            var header = SegmentHeader(owner: owner, number: number, createdAt: 1)
            header.format = Format.first
            file.content.replaceSubrange(0..<SegmentHeader.bytes, with: header.encoded())
        }
        let after = try JournalFixture(on: before.volume)
        after.append(bytes: 20)
        after.scheduler.runUntilIdle()
        #expect(after.completions == [true])
        var recovered: [[Int]] = []
        _ = try Journal.recover(after.volume.afterCrash(.synced, after.scheduler), identity: owner) { item in
            if case .record(let bytes, let format, _, _) = item { recovered.append([Int(format), bytes.count]) }
        }
        #expect(recovered == [[1, 10], [1, 10], [1, 10], [Int(Format.current), 20]])
    }

    /// Ages in a record are relative to the time of the append, however long the record waits for disk space.
    @Test func delayedRecordIsTimestampedAtAppendTime() throws {
        let fixture = try JournalFixture()
        fixture.append(bytes: 60_000)
        fixture.scheduler.runUntilIdle()
        // The next segment is already allocated, and has space for the next record.
        fixture.volume.capacity = fixture.volume.usedBytes
        fixture.append(bytes: 60_000)
        fixture.scheduler.runUntilIdle()
        let (begin, date) = (fixture.journal.epoch, fixture.scheduler.microsecondsSince1970)
        fixture.append(bytes: 60_001)
        fixture.scheduler.advance(.seconds(5))
        #expect(fixture.completions == [true, true] && fixture.journal.epoch == begin)
        fixture.volume.capacity = .max
        fixture.scheduler.advance(.seconds(60))
        #expect(fixture.completions == [true, true, true] && fixture.journal.epoch == fixture.scheduler.now)
        var dates: [Int: UInt64] = [:]
        _ = try Journal.recover(fixture.volume.afterCrash(.synced, fixture.scheduler), identity: owner) { item in
            if case .record(let bytes, _, let writtenAt, _) = item { dates[bytes.count] = writtenAt }
        }
        #expect(dates[60_001] == date)
    }

    @Test func segmentHeaderFitsLongestNodeName() throws {
        let longest = StoreHolder(name: name(String(repeating: "n", count: Limits.nameBytes)), store: StoreID(.max))
        let header = SegmentHeader(owner: longest, number: .max, createdAt: .max)
        let bytes = header.encoded()
        #expect(bytes.count == SegmentHeader.bytes)
        let read = bytes.withUnsafeBytes { file in
            Result { () throws(SegmentHeader.Flaw) in try SegmentHeader(file, number: .max) }
        }
        #expect(try read.get() == header)
    }

    @Test func recordGroupMatchesGoldenBytes() throws {
        var group = PendingGroup(.records, begunAt: .zero)
        group.append(Array("abc".utf8))
        group.append([])
        group.fillInHeader(
            syncedUpTo: JournalPosition(segment: 6, offset: 4711), writtenAt: 1_700_000_000_000_001, store: owner.store,
            at: JournalPosition(segment: 7, offset: 128))
        #expect(hexadecimal(group.bytes) == Self.goldenGroup)

        // Pad the file so that the group is at offset 128, because a group is valid only at its own offset.
        let file = [UInt8](repeating: 0, count: 128) + group.bytes
        file.withUnsafeBytes { file in
            let location = GroupCodec.Location(store: owner.store, segment: 7)
            do throws(GroupCodec.Flaw) {
                let header = try GroupCodec.readHeader(in: file, at: 128, location: location)
                #expect(header.kind == .records && header.count == 2 && header.bodyLength == 19)
                #expect(header.durable == JournalPosition(segment: 6, offset: 4711))
                #expect(header.writtenAt == 1_700_000_000_000_001)
                var records = GroupCodec.RecordReader(of: header, at: 128)
                let first = try records.nextRecordRange(in: file)
                let second = try records.nextRecordRange(in: file)
                let none = try records.nextRecordRange(in: file)
                #expect(first == 192..<195 && second == 203..<203 && none == nil)
            } catch {
                Issue.record("\(error)")
            }
        }
    }

    @Test func snapshotMarkerMatchesGoldenBytes() {
        var group = PendingGroup(.snapshotEnd, begunAt: .zero, snapshot: 3)
        group.fillInHeader(
            syncedUpTo: JournalPosition(segment: 7, offset: 200), writtenAt: 1_700_000_000_000_002, store: owner.store,
            at: JournalPosition(segment: 7, offset: 300))
        #expect(hexadecimal(group.bytes) == Self.goldenMarker)
    }

    /// Invalid content with a valid checksum can only come from a bug, so it must never be treated as a torn tail.
    @Test func invalidContentWithValidChecksumIsNotTornWrite() {
        let location = GroupCodec.Location(store: owner.store, segment: 1)
        func flaw(count: Int, durable: JournalPosition, corrupt: Bool = false) -> GroupCodec.Flaw? {
            var bytes = [UInt8](repeating: 0, count: GroupCodec.headerBytes)
            GroupCodec.appendRecord([1, 2, 3], to: &bytes)
            if corrupt { bytes[bytes.count - 1] ^= 1 }
            GroupCodec.fillInHeader(
                of: &bytes, kind: .records, recordCount: count, durablePosition: durable, writtenAt: 0,
                snapshotNumber: 0, location: location,
                offset: 0)
            return bytes.withUnsafeBytes { file in
                do throws(GroupCodec.Flaw) {
                    let header = try GroupCodec.readHeader(in: file, at: 0, location: location)
                    var records = GroupCodec.RecordReader(of: header, at: 0)
                    while try records.nextRecordRange(in: file) != nil {}
                    return nil
                } catch {
                    return error
                }
            }
        }
        let begin = JournalPosition(segment: 1, offset: 0)
        #expect(flaw(count: 1, durable: begin) == nil)
        for flaw in [
            flaw(count: 0, durable: begin), flaw(count: 2, durable: begin),
            flaw(count: 1, durable: begin, corrupt: true),
            flaw(count: 1, durable: JournalPosition(segment: 1, offset: 1)),
        ] {
            #expect(flaw?.mayBeTornWrite == false)
        }
    }

    @Test func segmentNamesSortInNumericOrder() {
        let numbers: [UInt64] = [1, 9, 10, 15, 16, 255, 4096, .max - 1]
        let names = numbers.map(SegmentName.fileName)
        #expect(names == names.sorted())
        #expect(names.map(SegmentName.segmentNumber) == numbers)
        #expect(names[4] == "journal-0000000000000010")
        for other in [
            "journal-", "journal-1", "journal-000000000000000A", "journal-+000000000000001",
            "journal-00000000000000001",
            "journal-0000000000000001.new", "lock", "",
        ] {
            #expect(SegmentName.segmentNumber(fromFileName: other) == nil, "\(other)")
        }
    }
}
