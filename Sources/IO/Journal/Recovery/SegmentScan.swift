import ApusPrimitives

/// The result of scanning one segment file on its own. `JournalCheck` evaluates the scans of all segments together.
struct SegmentScan {
    /// The begin or end marker of a snapshot.
    struct SnapshotMarker: Equatable {
        var isBegin: Bool
        var number: UInt64
        var offset: Int
        /// The file offset just after the record group that holds the marker.
        var end: Int
    }

    var number: UInt64
    /// The length of the segment file, in bytes.
    var bytes: Int
    var header: Result<SegmentHeader, SegmentHeader.Flaw>
    /// The offset up to which all groups are intact. Equals `bytes` if the whole file is intact, and 0 if the header is
    /// damaged.
    var end = 0
    /// The damage found at offset `end`. Nil if the file ends there or the segment header is damaged.
    var flaw: GroupCodec.Flaw?
    /// Whether the intact record groups are followed only by zero padding.
    var isPadded = false
    /// The file offset of the first intact record group after the damaged data. Nil if there is none.
    var intactAfterFlaw: Int?
    /// The journal positions up to which data was synced, according to the intact group headers in this file. Only the
    /// furthest position per segment is kept. Headers that follow damaged data also count.
    var watermarks: [JournalPosition] = []
    var snapshotMarkers: [SnapshotMarker] = []
    var groups = 0
    var records = 0
    /// The total size of the segment's records in bytes, excluding headers.
    var recordBytes = 0
    /// When the first and last record groups were written, in microseconds since 1970. Nil if there are no groups.
    var writtenAt: ClosedRange<UInt64>?

    var file: String { SegmentName.fileName(for: number) }
    /// The segment's format version, or 0 if its header is damaged.
    var format: UInt16 { (try? header.get().format) ?? 0 }  // Dropped: the error, which `header` still holds.
    /// Whether the file contains at most a header.
    var isEmpty: Bool { bytes <= SegmentHeader.bytes }

    /// Scans the contents of one segment file.
    ///
    /// - Parameters:
    ///   - store: The store ID with which record groups are validated if the segment header is damaged.
    ///   - checkingRecords: Whether to verify each record's checksum in addition to each group's checksum.
    init(_ content: [UInt8], number: UInt64, store: StoreID?, checkingRecords: Bool) {
        self.number = number
        bytes = content.count
        header = .failure(.damaged(""))
        content.withUnsafeBytes { file in
            header = Result { () throws(SegmentHeader.Flaw) in try SegmentHeader(file, number: number) }
            let intact = try? header.get()  // Dropped: the error, which `header` still holds.
            guard let store = intact?.owner.store ?? store else { return }
            let location = GroupCodec.Location(store: store, segment: number)
            if intact != nil {
                end = SegmentHeader.bytes
                scanIntactGroups(in: file, location: location, checkingRecords: checkingRecords)
            }
            guard end < bytes else { return }
            isPadded = end > SegmentHeader.bytes && file[end...].allSatisfy { $0 == 0 }
            scanForGroupHeadersAfterDamage(in: file, location: location)
        }
    }

    private mutating func scanIntactGroups(
        in file: UnsafeRawBufferPointer, location: GroupCodec.Location, checkingRecords: Bool
    ) {
        while end < bytes {
            do throws(GroupCodec.Flaw) {
                let group = try GroupCodec.readHeader(in: file, at: end, location: location)
                if checkingRecords {
                    var records = GroupCodec.RecordReader(of: group, at: end)
                    while try records.nextRecordRange(in: file) != nil {}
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

    private mutating func recordWatermark(_ syncedPosition: JournalPosition) {
        if let index = watermarks.firstIndex(where: { $0.segment == syncedPosition.segment }) {
            watermarks[index].offset = max(watermarks[index].offset, syncedPosition.offset)
        } else {
            watermarks.append(syncedPosition)
        }
    }

    /// Searches the file after the damaged data for group headers. An intact header shows how far the journal had been
    /// synced, even if the group's body is damaged.
    private mutating func scanForGroupHeadersAfterDamage(in file: UnsafeRawBufferPointer, location: GroupCodec.Location)
    {
        var position = end + 1
        while let candidate = GroupCodec.offsetOfNextMagicNumber(in: file, from: position) {
            position = candidate
            do throws(GroupCodec.Flaw) {
                let group = try GroupCodec.readHeader(in: file, at: position, location: location)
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
