import ApusEventLoop
public import ApusPrimitives
import Glibc

/// A record or snapshot marker that recovery replays. Items are replayed in the order in which they were appended.
public enum JournalItem: Sendable {
    /// A journal record.
    ///
    /// - bytes: A slice of the whole segment's buffer. Copy any data that is kept.
    /// - format: The format version that wrote the record (see `Format`).
    /// - writtenAt: The wall-clock time of the journal's `epoch` when the record was appended, in microseconds since
    ///   1970.
    /// - position: The position of the record's first byte, for error messages.
    case record(bytes: ArraySlice<UInt8>, format: UInt16, writtenAt: UInt64, position: JournalPosition)
    /// The begin marker of a snapshot. `isComplete` is true if its end marker follows.
    ///
    /// A complete snapshot is always the first item, because older items are skipped. For an incomplete snapshot,
    /// discard the snapshot's state but keep the ordinary records interleaved with it.
    case snapshotBegan(number: UInt64, isComplete: Bool)
    case snapshotEnded(number: UInt64)
}

/// The result of recovery, from which a `Journal` is opened.
public struct RecoveredJournal: Hashable, Sendable {
    public let identity: StoreHolder
    /// The incomplete write that recovery cut off the end of the journal. Nil if there was none.
    public let truncation: JournalTruncation?
    /// The number of records replayed.
    public let records: Int
    /// Whether the journal is empty, because nothing was ever written or everything was truncated.
    public var isNew: Bool { last == nil }

    struct Segment: Hashable, Sendable {
        var number: UInt64
        var bytes: Int
    }

    /// All segments that remain after recovery, including an empty next segment that was created in advance.
    let segments: [Segment]
    /// The segment in which appending continues. Nil if there is none.
    let last: Segment?
    /// The number of the empty next segment that was created in advance, with its header synced. Nil if there is none.
    let prepared: UInt64?
    /// Whether the last segment has an older format version, in which case new records must go to a new segment.
    let isLastOutdated: Bool
    /// The number of the last snapshot that was started, or 0 if there was none.
    let snapshot: UInt64
    /// The size of the last complete snapshot in bytes, or 0 if there is none.
    ///
    /// The next property, `bytesSinceSnapshot`, counts the bytes written after that snapshot, or all bytes if there is
    /// no snapshot.
    let snapshotBytes: Int
    let bytesSinceSnapshot: Int
    let highestWatermark: JournalPosition?
    let clockCorrections: ClockCorrections
}

/// The error for a journal that has lost all its records.
public struct EmptyJournal: Error, CustomStringConvertible {
    public var description: String { "the journal has lost all its records" }

    public init() {}
}

/// A torn tail: the data that was still being written when the machine stopped.
public struct JournalTruncation: Hashable, Sendable, CustomStringConvertible {
    public let file: String
    /// The offset at which the file was truncated. If no record group precedes this offset, the whole file was removed.
    public let offset: Int
    public let bytes: Int

    public var description: String {
        "the last \(bytes) bytes of \(file), from offset \(offset), were still being written when the machine stopped"
    }
}

extension Journal {
    /// Replays the journal on `volume` and prepares it for appending. Blocks, and must be called before the event loop
    /// runs.
    ///
    /// Recovery truncates an incomplete last write, removes the segments that a snapshot has replaced, and rewrites and
    /// syncs the newest record groups, so that every replayed item is durable. Each byte is read twice, first for
    /// validation and then for replay. At most one segment is held in memory.
    ///
    /// - Parameters:
    ///   - identity: The required owner of the journal. An empty directory is assigned to this owner.
    ///   - mayBeEmpty: If false, a journal without records throws `EmptyJournal`.
    ///   - onReplayedItem: Called for each item, in order. Discard the replayed items if recovery throws.
    /// - Throws: `JournalRejection` if the journal is unusable, `SystemError` if the volume fails, or any error from
    ///   `onReplayedItem`. The journal is unchanged, unless the volume failed during the final writes.
    public static func recover(
        _ volume: any Volume, identity: StoreHolder, mayBeEmpty: Bool = true,
        onReplayedItem: (JournalItem) throws -> Void
    ) throws -> RecoveredJournal {
        let (check, clockCorrections, records) = try replayReadOnly(
            volume, identity: identity, onReplayedItem: onReplayedItem)
        guard mayBeEmpty || check.last != nil else { throw EmptyJournal() }
        return try prepareForAppending(
            on: volume, owner: identity, check: check, clockCorrections: clockCorrections, replayedRecordCount: records)
    }

    /// Replays the same items as `recover`, but does not modify the journal. Blocks.
    package static func replayReadOnly(
        _ volume: any Volume, identity: StoreHolder, _ onReplayedItem: (JournalItem) throws -> Void
    ) throws { _ = try replayReadOnly(volume, identity: identity, onReplayedItem: onReplayedItem) }

    private static func replayReadOnly(
        _ volume: any Volume, identity: StoreHolder, onReplayedItem: (JournalItem) throws -> Void
    ) throws -> (JournalCheck, ClockCorrections, records: Int) {
        let check = try JournalCheck(volume, expectedOwner: identity, checkingRecords: false)
        if let rejection = check.rejection { throw rejection }
        var records = 0
        let clockCorrections = ClockCorrections(
            try volume.read(ClockCorrections.file, upTo: Limits.journalClockFileBytes) ?? [])
        if let last = check.last {
            for scan in check.segments where scan.number <= last.number && !scan.isEmpty {
                records += try replaySegment(
                    scan, of: volume, owner: identity, snapshot: check.snapshot, clockCorrections: clockCorrections,
                    onReplayedItem: onReplayedItem)
            }
        }
        return (check, clockCorrections, records)
    }

    /// Replays the items of one segment, and returns the number of records.
    private static func replaySegment(
        _ scan: SegmentScan, of volume: any Volume, owner identity: StoreHolder, snapshot: JournalCheck.Snapshot?,
        clockCorrections: ClockCorrections, onReplayedItem: (JournalItem) throws -> Void
    ) throws -> Int {
        guard let content = try volume.read(scan.file, upTo: Limits.journalFileBytes), content.count >= scan.end else {
            throw SystemError(
                operation: "read \(scan.file)", code: ESTALE, advice: "the file shrank while it was being read")
        }
        let location = GroupCodec.Location(store: identity.store, segment: scan.number)
        let format = scan.format
        var recordCount = 0
        var offset = SegmentHeader.bytes
        if let snapshot, snapshot.begin.segment == scan.number { offset = snapshot.begin.offset }
        while offset < scan.end {
            let group: GroupCodec.Header
            let records: [Range<Int>]
            do throws(GroupCodec.Flaw) {
                (group, records) = try readRecordGroup(fromSegmentBytes: content, at: offset, location: location)
            } catch {
                throw JournalRejection.damaged(file: scan.file, offset: offset, reason: error.reason)
            }
            switch group.kind {
            case .records, .watermark: break
            case .snapshotBegin:
                try onReplayedItem(
                    .snapshotBegan(number: group.snapshot, isComplete: group.snapshot == snapshot?.number))
            case .snapshotEnd: try onReplayedItem(.snapshotEnded(number: group.snapshot))
            }
            let writtenAt = clockCorrections.correctedTimestamp(
                group.writtenAt, at: JournalPosition(segment: scan.number, offset: offset))
            for range in records {
                let position = JournalPosition(segment: scan.number, offset: range.lowerBound)
                try onReplayedItem(
                    .record(
                        bytes: content[range], format: format, writtenAt: writtenAt, position: position))
            }
            recordCount += records.count
            offset = group.endOffset(from: offset)
        }
        return recordCount
    }

    /// Returns the header of the record group at `offset` and the byte ranges of its records. Verifies each record's
    /// checksum, because the file has been read from disk again since recovery validated it.
    private static func readRecordGroup(
        fromSegmentBytes content: [UInt8], at offset: Int, location: GroupCodec.Location
    ) throws(GroupCodec.Flaw) -> (GroupCodec.Header, [Range<Int>]) {
        try content.withUnsafeBytes { file in
            Result { () throws(GroupCodec.Flaw) in
                let group = try GroupCodec.readHeader(in: file, at: offset, location: location, checkingBody: false)
                var reader = GroupCodec.RecordReader(of: group, at: offset)
                var records: [Range<Int>] = []
                records.reserveCapacity(group.count)
                while let range = try reader.nextRecordRange(in: file) { records.append(range) }
                return (group, records)
            }
        }.get()
    }

    /// Truncates, syncs and removes files, in an order that is safe if the process crashes after any step. A snapshot
    /// is durable before the segments that it supersedes are removed, and empty segments are removed from last to
    /// first, so that no gap remains.
    private static func prepareForAppending(
        on volume: any Volume, owner identity: StoreHolder, check: JournalCheck, clockCorrections: ClockCorrections,
        replayedRecordCount: Int
    ) throws(SystemError) -> RecoveredJournal {
        var content = check.segments.dropLast(check.empty.count).map {
            RecoveredJournal.Segment(number: $0.number, bytes: $0.bytes)
        }
        var segmentsToRemove = check.empty.map(\.number)
        var prepared: UInt64?
        var operations: [FileOperation] = []
        if let last = check.last, let truncation = check.truncation {
            content.removeLast()
            if truncation.offset > SegmentHeader.bytes {
                operations.append(.truncate(truncation.file, to: truncation.offset))
                content.append(RecoveredJournal.Segment(number: last.number, bytes: truncation.offset))
            } else {
                // The segment has no record groups left, so remove the file. The journal recreates it later with
                // reserved disk space.
                segmentsToRemove.insert(last.number, at: 0)
            }
        }
        if let last = content.last {
            // If the previous process's last sync failed, the data after the last position known to be synced may exist
            // only in the page cache. Rewrite that data so that the next sync writes it to disk.
            let known = check.highestWatermark.flatMap { $0.segment == last.number ? $0.offset : nil } ?? 0
            let file = SegmentName.fileName(for: last.number)
            if known < last.bytes { operations.append(.rewrite(file, from: known)) }
            operations.append(.sync(file))
        }
        if let first = check.empty.first, first.number == segmentsToRemove.first, first.format == Format.current {
            prepared = first.number
            segmentsToRemove.removeFirst()
            operations += [.rewrite(first.file, from: 0), .sync(first.file)]
        }
        if !check.segments.isEmpty { operations.append(.syncDirectory) }
        operations += check.superseded.map { .remove($0.file) }
        for number in segmentsToRemove.reversed() {
            operations += [.remove(SegmentName.fileName(for: number)), .syncDirectory]
        }
        if !check.superseded.isEmpty { operations.append(.syncDirectory) }
        if !operations.isEmpty { try volume.performBlocking(operations) }

        let end = content.last.map { JournalPosition(segment: $0.number, offset: $0.bytes) }
        // Add a clock correction of zero at the end of the journal, so that the corrections of earlier processes do not
        // apply to the records that this process writes.
        let known = clockCorrections
        var clockCorrections = clockCorrections
        clockCorrections.addCorrection(
            microseconds: 0, from: end ?? JournalPosition(segment: 1, offset: SegmentHeader.bytes))
        clockCorrections.removeCorrections(before: JournalPosition(segment: content.first?.number ?? 1, offset: 0))
        if clockCorrections != known { try volume.replaceBlocking(ClockCorrections.file, with: clockCorrections.bytes) }
        let segments = content + (prepared.map { [.init(number: $0, bytes: SegmentHeader.bytes)] } ?? [])
        func byteCount(from: JournalPosition, to: JournalPosition?) -> Int {
            guard let to, from < to else { return 0 }
            let between = content.filter { (from.segment..<to.segment).contains($0.number) }
            return between.reduce(0) { $0 + $1.bytes } - from.offset + to.offset
        }
        let begin = JournalPosition(segment: content.first?.number ?? 1, offset: 0)
        let isLastOutdated = check.segments.contains {
            $0.number == content.last?.number && $0.format != Format.current
        }
        return RecoveredJournal(
            identity: identity, truncation: check.tornTail, records: replayedRecordCount, segments: segments,
            last: content.last,
            prepared: prepared, isLastOutdated: isLastOutdated,
            snapshot: (check.superseded + check.segments).flatMap(\.snapshotMarkers).map(\.number).max() ?? 0,
            snapshotBytes: check.snapshot.map { byteCount(from: $0.begin, to: $0.end) } ?? 0,
            bytesSinceSnapshot: byteCount(from: check.snapshot?.end ?? begin, to: end),
            highestWatermark: check.highestWatermark,
            clockCorrections: clockCorrections)
    }
}
