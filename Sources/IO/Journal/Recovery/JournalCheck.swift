import ApusEventLoop
import ApusPrimitives

/// Validates a journal's segments, and decides which data recovery can trust, must truncate, or must reject.
///
/// Groups are written one after another, and a segment is fully synced before the next segment's first group is
/// written. Every group records a *watermark*: the position up to which the journal had been synced when the group was
/// written. After a power loss, the journal is therefore intact up to the highest watermark. Beyond it, groups may be
/// missing or partial, and intact groups may follow them because disks reorder writes.
///
/// Let D be the first position without an intact group:
///
/// - If a group after D has an intact header with a watermark beyond D, or a later segment contains more than its
///   header, the damaged data was durable. This is **corruption**, and the journal is rejected.
/// - Otherwise D starts a **torn tail**. Everything from D on is truncated, including intact groups, because none of it
///   is known to have been durable and no data may follow a gap.
/// - A flaw that a torn write cannot cause, such as a valid checksum over inconsistent content, is rejected at any
///   position.
///
/// A bit flip below a watermark is thus always detected. In the last group, which no watermark covers yet, a bit flip
/// looks like a torn write, so the group is truncated although it may have been durable. The truncation is reported.
/// With the policy `always`, at most one group is lost this way; with other policies, everything since the last sync.
/// To keep this window short, the journal writes an empty watermark group after one idle second and when it closes. The
/// loss of whole files, or of the end of a file at a group boundary, is detected only if other data refers to the lost
/// part.
///
/// **Snapshots.** If a snapshot's end marker is intact, all segments before the one with its begin marker are
/// *superseded*, and may be missing or damaged. Without a snapshot, the journal must start at segment 1.
///
/// **Empty segments**, which contain at most a header, can be found at the end after a crash, because the next segment
/// is created in advance. A damaged header in such a segment is an interrupted write.
struct JournalCheck {
    var rejection: JournalRejection?
    var truncation: JournalTruncation?
    /// The incomplete write at the end of the journal that recovery truncates. Nil if nothing is truncated, or only the
    /// zero padding that a killed process leaves behind.
    var tornTail: JournalTruncation? { last?.isPadded == true ? nil : truncation }
    /// The latest complete and intact snapshot. Nil if there is none.
    var snapshot: Snapshot?
    /// The segments that recovery replays, in ascending order. Excludes older segments that a snapshot has replaced.
    var segments: ArraySlice<SegmentScan> = []
    var superseded: ArraySlice<SegmentScan> = []
    /// The last element of `segments` that contains more than a header. Nil if all segments are empty.
    var last: SegmentScan?
    /// The trailing segments that contain at most a header.
    var empty: ArraySlice<SegmentScan> = []
    var owner: StoreHolder?
    /// The furthest journal position that is known to have been synced to disk, according to the headers of the record
    /// groups. Nil if there is no group.
    var highestWatermark: JournalPosition?

    struct Snapshot: Equatable {
        var number: UInt64
        var begin: JournalPosition
        /// The journal position just after the snapshot's end marker.
        var end: JournalPosition
    }

    /// Validates the scanned segments of one journal.
    ///
    /// - Parameters:
    ///   - scans: The scans of all segments, in ascending order.
    ///   - expectedOwner: The required owner of the journal. If nil, the owner in the first intact header is used.
    init(_ scans: [SegmentScan], expectedOwner: StoreHolder?) {
        let headers = scans.compactMap { try? $0.header.get() }  // Dropped: header errors, which later checks report.
        owner = expectedOwner ?? headers.first?.owner
        snapshot = Self.lastCompleteSnapshot(in: scans)
        let first = scans.firstIndex { $0.number >= snapshot?.begin.segment ?? 0 } ?? scans.endIndex
        superseded = scans[..<first]
        segments = scans[first...]
        let firstEmptyIndex = (segments.lastIndex { !$0.isEmpty }).map { $0 + 1 } ?? segments.startIndex
        empty = segments[firstEmptyIndex...]
        last = segments[..<firstEmptyIndex].last
        highestWatermark = segments.lazy.flatMap(\.watermarks).max()
        rejection = rejectionForWrongOwnerOrVersion(in: scans) ?? rejectionForCorruptedData()
        guard rejection == nil else { return }
        if let last, last.end < last.bytes {
            truncation = JournalTruncation(file: last.file, offset: last.end, bytes: last.bytes - last.end)
        }
        rejection = rejectionForMissingSegments()
    }

    private static func lastCompleteSnapshot(in scans: [SegmentScan]) -> Snapshot? {
        var open: (number: UInt64, begin: JournalPosition)?
        var complete: Snapshot?
        for scan in scans {
            for mark in scan.snapshotMarkers {
                if mark.isBegin {
                    open = (mark.number, JournalPosition(segment: scan.number, offset: mark.offset))
                } else if let begun = open, begun.number == mark.number {
                    let end = JournalPosition(segment: scan.number, offset: mark.end)
                    complete = Snapshot(number: mark.number, begin: begun.begin, end: end)
                    open = nil
                }
            }
        }
        return complete
    }

    private func rejectionForWrongOwnerOrVersion(in scans: [SegmentScan]) -> JournalRejection? {
        for scan in scans {
            switch scan.header {
            case .success(let header):
                guard let owner, header.owner != owner else { continue }
                return .foreign(file: scan.file, owner: header.owner, expected: owner)
            case .failure(.unsupportedVersion(let version)):
                return .unsupportedVersion(file: scan.file, version: version, known: Int(Format.current))
            case .failure(.damaged): continue
            }
        }
        return nil
    }

    private func rejectionForMissingSegments() -> JournalRejection? {
        var next = snapshot?.begin.segment ?? 1
        for scan in segments {
            guard scan.number == next else {
                guard next == 1, let truncation else { return .missing(from: next, to: scan.number - 1) }
                return .damaged(
                    file: truncation.file, offset: truncation.offset,
                    reason: "the end marker of the snapshot that replaces the segments before \(scan.file) is damaged")
            }
            next += 1
        }
        return nil
    }

    private func rejectionForCorruptedData() -> JournalRejection? {
        for scan in segments {
            guard let last, scan.number <= last.number else { break }
            let watermark = segments.lazy.flatMap(\.watermarks).filter { $0.segment == scan.number }.max()
            let reason: String
            if case .failure(.damaged(let flaw)) = scan.header {
                reason = flaw
            } else if let flaw = scan.flaw, !flaw.mayBeTornWrite {
                reason = flaw.reason + "; an interrupted write cannot cause this"
            } else if let watermark, watermark.offset > scan.end {
                let flaw = scan.flaw?.reason ?? "the file ends here"
                reason =
                    flaw
                    + "; a later record group shows that all data before offset \(watermark.offset) had been synced to disk"
            } else if let flaw = scan.flaw, scan.number < last.number {
                reason = flaw.reason + "; the whole segment had been synced to disk before the next one was started"
            } else {
                continue
            }
            return .damaged(file: scan.file, offset: scan.end, reason: reason)
        }
        return nil
    }
}

extension JournalCheck {
    /// Reads and validates every segment of `volume`, one at a time.
    init(
        _ volume: any Volume, expectedOwner: StoreHolder?, checkingRecords: Bool
    ) throws(SystemError) {
        var scans: [SegmentScan] = []
        var store = expectedOwner?.store
        for name in try volume.listFileNames() {
            guard let number = SegmentName.segmentNumber(fromFileName: name) else { continue }
            let content = try volume.read(name, upTo: Limits.journalFileBytes) ?? []
            let scan = SegmentScan(content, number: number, store: store, checkingRecords: checkingRecords)
            if store == nil, case .success(let header) = scan.header { store = header.owner.store }
            scans.append(scan)
        }
        self.init(scans, expectedOwner: expectedOwner)
    }
}
