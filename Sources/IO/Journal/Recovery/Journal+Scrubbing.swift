import ApusEventLoop
import ApusPrimitives
import Glibc

/// The progress of rereading the journal.
struct ScrubState {
    /// The position of the next byte to verify. Nil between two passes.
    var next: JournalPosition?
    /// The size of the next read, if a single group needs more than `Limits.journalScrubBytes`.
    var groupBytes = 0
    var isReading = false
    /// Whether the last read found damage at `next`. A second read must confirm it, because the first may have
    /// overlapped a write to the same disk block.
    var isSuspect = false
    /// The newest segment with confirmed damage, until a snapshot has replaced it.
    var damagedSegment: UInt64?
}

/// Rereads the journal in the background, so that damage is found while it can still be repaired. A damaged
/// segment makes `needsSnapshot` true until a snapshot has replaced it.
extension Journal {
    /// Whether a pass over the journal is in progress.
    public var isScrubbing: Bool { scrub.next != nil }

    var hasDamagedSegment: Bool { disk.segments.contains { $0.number == scrub.damagedSegment } }

    /// Starts to verify the next `Limits.journalScrubBytes`, and begins a new pass if none is in progress.
    public func scrubNextPart() {
        guard !scrub.isReading, !hasDamagedSegment, failure == nil, lifecycle == .open else { return }
        let position = scrub.next ?? JournalPosition(segment: 0, offset: 0)
        let segment = disk.segments.first { position < syncedEnd(of: $0) && $0.number <= disk.durable.segment }
        guard let segment else { return scrub = ScrubState() }
        let offset = segment.number == position.segment ? position.offset : 0
        let end = syncedEnd(of: segment).offset
        let count = min(end - offset, max(Limits.journalScrubBytes, scrub.groupBytes))
        let start = JournalPosition(segment: segment.number, offset: offset)
        (scrub.next, scrub.isReading) = (start, true)
        volume.readRange(of: SegmentName.fileName(for: segment.number), from: offset, count: count) { [self] result in
            scrub.isReading = false
            // A snapshot may have replaced the segment during the read.
            guard lifecycle == .open, !hasDamagedSegment, disk.segments.contains(where: { $0.number == start.segment })
            else { return }
            switch result {
            case .success(nil): recordDamage("the file is missing")
            case .success(let bytes?) where bytes.count < count: recordDamage("the file is too short")
            case .success(let bytes?): verify(bytes, at: start, segmentEnd: end)
            case .failure(let error) where error.code == EIO: recordDamage("\(error)")
            // Other errors, such as a lack of file descriptors, say nothing about the data. The read is repeated.
            case .failure: break
            }
        }
    }

    private func syncedEnd(of segment: DiskState.Segment) -> JournalPosition {
        min(disk.durable, JournalPosition(segment: segment.number, offset: segment.bytes))
    }

    /// Verifies the complete groups in `bytes`, and moves `scrub.next` past them.
    private func verify(_ bytes: [UInt8], at start: JournalPosition, segmentEnd: Int) {
        let location = GroupCodec.Location(store: disk.owner.store, segment: start.segment, bufferOffset: start.offset)
        let isPartial = start.offset + bytes.count < segmentEnd
        var offset = start.offset == 0 ? SegmentHeader.bytes : 0
        scrub.groupBytes = 0
        let damage: String? = bytes.withUnsafeBytes { part in
            // Dropped: the kind of damage to the header, which does not change the repair.
            if start.offset == 0, (try? SegmentHeader(part, number: start.segment))?.owner != disk.owner {
                offset = 0
                return "the segment header is invalid"
            }
            while offset < part.count, !isPartial || part.count - offset >= GroupCodec.headerBytes {
                do throws(GroupCodec.Flaw) {
                    offset = try GroupCodec.readHeader(in: part, at: offset, location: location).endOffset(from: offset)
                } catch {
                    guard isPartial, let end = error.header?.endOffset(from: offset), end > part.count else {
                        return error.reason
                    }
                    scrub.groupBytes = end - offset
                    break
                }
            }
            return nil
        }
        scrub.next = JournalPosition(segment: start.segment, offset: start.offset + offset)
        if let damage { return recordDamage(damage) }
        scrub.isSuspect = false
        if !isPartial, start.segment == disk.durable.segment { scrub = ScrubState() }
    }

    private func recordDamage(_ reason: String) {
        guard scrub.isSuspect, let position = scrub.next else { return scrub.isSuspect = true }
        scrub = ScrubState(damagedSegment: scrub.damagedSegment)
        reportDamage(reason, at: position)
    }

    /// Records confirmed damage, unless the snapshot that replaces a later segment will also repair it.
    public func reportDamage(_ reason: String, at position: JournalPosition) {
        guard position.segment >= firstSegment, position.segment > scrub.damagedSegment ?? 0 else { return }
        scrub.damagedSegment = position.segment
        // A snapshot replaces only the segments before the one in which it begins.
        if disk.activeSegment?.number == position.segment { disk.isExhausted = true }
        observe(
            .damaged(
                "\(SegmentName.fileName(for: position.segment)) is damaged at offset \(position.offset): \(reason)"))
    }
}

extension Limits {
    /// The amount of the journal that one background read verifies.
    static let journalScrubBytes = 1 << 20
}
