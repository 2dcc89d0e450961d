import ApusPrimitives

/// The result of scanning one segment file on its own. `JournalCheck` evaluates the scans of all segments together.
struct SegmentScan {
    /// The begin or end marker of a snapshot.
    struct SnapshotMarker: Equatable {
        var isBegin: Bool
        var number: UInt64
        var offset: Int
        /// The end offset of the marker's group.
        var end: Int
    }

    var number: UInt64
    /// The length of the file.
    var bytes: Int
    var header: Result<SegmentHeader, SegmentHeader.Flaw>
    /// The offset up to which all groups are intact. Equals `bytes` if the whole file is intact, and 0 if the header is
    /// damaged.
    var end = 0
    /// The reason why there is no intact group at `end`. Nil if the file ends there.
    var flaw: GroupCodec.Flaw?
    /// Whether all bytes from `end` on are zeros.
    var isPadded = false
    /// The offset of the first intact group after `end`. Nil if there is none.
    var intactAfterFlaw: Int?
    /// The highest watermark per segment found in intact group headers, including headers after the flaw.
    var watermarks: [JournalPosition] = []
    var snapshotMarkers: [SnapshotMarker] = []
    var groups = 0
    var records = 0
    /// The total size of the records, excluding headers.
    var recordBytes = 0
    /// The times of the first and last group, in microseconds since 1970.
    var writtenAt: ClosedRange<UInt64>?

    var file: String { SegmentName.fileName(for: number) }
    /// The segment's format version, or 0 if its header is damaged.
    var format: UInt16 { (try? header.get().format) ?? 0 }  // Dropped: the flaw is kept in `header`.
    /// Whether the file contains at most a header.
    var isEmpty: Bool { bytes <= SegmentHeader.bytes }

    /// - Parameters:
    ///   - store: The store ID with which groups are validated if the segment header is damaged.
    ///   - checkingRecords: Whether to verify the checksum of each record as well.
    init(_ content: [UInt8], number: UInt64, store: StoreID?, checkingRecords: Bool) {
        self.number = number
        bytes = content.count
        header = .failure(.damaged(""))
        content.withUnsafeBytes { file in
            header = Result { () throws(SegmentHeader.Flaw) in try SegmentHeader(file, number: number) }
            let intact = try? header.get()  // Dropped: the flaw is kept in `header`.
            guard let store = intact?.owner.store ?? store else { return }
            let location = GroupCodec.Location(store: store, segment: number)
            if intact != nil {
                end = SegmentHeader.bytes
                readGroups(file, location, checkingRecords)
            }
            guard end < bytes else { return }
            isPadded = end > SegmentHeader.bytes && file[end...].allSatisfy { $0 == 0 }
            scanForHeadersAfterDamage(in: file, location)
        }
    }

    private mutating func readGroups(
        _ file: UnsafeRawBufferPointer, _ location: GroupCodec.Location, _ checkingRecords: Bool
    ) {
        while end < bytes {
            do throws(GroupCodec.Flaw) {
                let group = try GroupCodec.readHeader(file, at: end, location: location)
                if checkingRecords {
                    var records = GroupCodec.RecordReader(of: group, at: end)
                    while try records.next(in: file) != nil {}
                }
                recordIntactGroup(group)
            } catch {
                flaw = error
                if let header = error.header { recordWatermark(header.durable) }
                return
            }
        }
    }

    private mutating func recordIntactGroup(_ group: GroupCodec.Header) {
        recordWatermark(group.durable)
        let next = group.endOffset(from: end)
        switch group.kind {
        case .records, .watermark: break
        case .snapshotBegin, .snapshotEnd:
            snapshotMarkers.append(
                SnapshotMarker(isBegin: group.kind == .snapshotBegin, number: group.snapshot, offset: end, end: next))
        }
        groups += 1
        records += group.count
        recordBytes += group.bodyLength - group.count * GroupCodec.recordHeaderBytes
        let first = min(writtenAt?.lowerBound ?? group.writtenAt, group.writtenAt)
        writtenAt = first...max(writtenAt?.upperBound ?? group.writtenAt, group.writtenAt)
        end = next
    }

    private mutating func recordWatermark(_ durable: JournalPosition) {
        if let index = watermarks.firstIndex(where: { $0.segment == durable.segment }) {
            watermarks[index].offset = max(watermarks[index].offset, durable.offset)
        } else {
            watermarks.append(durable)
        }
    }

    /// Searches the rest of the file for group headers. Their watermarks are valid even if their bodies are damaged.
    private mutating func scanForHeadersAfterDamage(in file: UnsafeRawBufferPointer, _ location: GroupCodec.Location) {
        var position = end + 1
        while let candidate = GroupCodec.nextMagicOffset(file, from: position) {
            position = candidate
            do throws(GroupCodec.Flaw) {
                let group = try GroupCodec.readHeader(file, at: position, location: location)
                recordWatermark(group.durable)
                if intactAfterFlaw == nil { intactAfterFlaw = position }
                position = group.endOffset(from: position)
            } catch {
                if let header = error.header { recordWatermark(header.durable) }
                position += 1
            }
        }
    }
}
