import ApusPrimitives

/// What one segment's file holds, as far as the file alone can tell. `JournalCheck` judges it.
struct SegmentScan {
    /// A mark of a snapshot.
    struct SnapshotMarker: Equatable {
        var isBegin: Bool
        var number: UInt64
        var offset: Int
        /// Where its group ends.
        var end: Int
    }

    var number: UInt64
    /// The file's length.
    var bytes: Int
    var header: Result<SegmentHeader, SegmentHeader.Flaw>
    /// Up to here every group is intact. `bytes` if all are; 0 if not even the header is.
    var end = 0
    /// Why there is no intact group at `end`; nil if the file ends there.
    var flaw: GroupCodec.Flaw?
    /// All from `end` on is zeros.
    var isPadded = false
    /// The first intact group after `end`.
    var intactAfterFlaw: Int?
    /// For each segment that intact headers of groups name, those after the flaw included, the greatest offset that
    /// they say was durable there.
    var watermarks: [JournalPosition] = []
    var snapshotMarkers: [SnapshotMarker] = []
    var groups = 0
    var records = 0
    /// Of the records alone.
    var recordBytes = 0
    /// When the first and the last group were written.
    var writtenAt: ClosedRange<UInt64>?

    var file: String { SegmentName.fileName(for: number) }
    /// The version that wrote it; 0 if its header is damaged.
    var format: UInt16 { (try? header.get().format) ?? 0 }  // Dropped: the flaw is kept in `header`.
    /// Nothing but, perhaps, a header was ever written.
    var isEmpty: Bool { bytes <= SegmentHeader.bytes }

    /// - Parameters:
    ///   - store: whose groups are looked for if the header cannot tell.
    ///   - checkingRecords: whether each record's own checksum is looked at.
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
            scanPastFlaw(file, location)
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

    /// Looks at every byte for the headers of groups: what they name was durable, even if their bodies are damaged.
    private mutating func scanPastFlaw(_ file: UnsafeRawBufferPointer, _ location: GroupCodec.Location) {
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
