public import ApusEventLoop
public import ApusPrimitives

/// The result of reading and checking every byte of a journal without modifying it. Used by `apus journal inspect`.
public struct JournalInspection: Hashable, Sendable {
    public struct Segment: Hashable, Sendable {
        public let file: String
        /// The length of the segment file, in bytes.
        public let bytes: Int
        /// The number of undamaged bytes at the start of the segment file.
        public let intactBytes: Int
        public let groups: Int
        public let records: Int
        /// The total size of the segment's records in bytes, excluding headers.
        public let recordBytes: Int
        /// When the segment's first and last record groups were written, in microseconds since 1970. Nil if the segment
        /// has no groups.
        public let writtenAt: ClosedRange<UInt64>?
        /// The damage found at offset `intactBytes`. Nil if the segment is intact.
        public let flaw: String?
        /// The file offset of the first intact record group after the damaged data. Nil if there is none.
        public let intactAfterFlaw: Int?
        public let role: Role
    }

    public enum Role: Hashable, Sendable {
        case inUse
        /// The segment was created in advance and is still empty.
        case prepared
        /// A later snapshot replaces the segment, and recovery will remove it.
        case superseded
    }

    /// The sequence number and the start and end positions of the journal's latest complete snapshot.
    public struct Snapshot: Hashable, Sendable {
        public let number: UInt64
        public let begin: JournalPosition
        public let end: JournalPosition
    }

    /// The node and store that own the journal. Nil if no segment header is intact.
    public let owner: StoreHolder?
    public let segments: [Segment]
    public let snapshot: Snapshot?
    /// The furthest journal position that is known to have been synced to disk, according to the headers of the intact
    /// record groups. Nil if there is no intact group.
    public let highestWatermark: JournalPosition?
    /// The incomplete write at the end of the journal that recovery would truncate. Nil if there is none.
    public let tornTail: JournalTruncation?
    /// The reason why recovery would reject the journal. Nil if recovery would accept it.
    public let rejection: JournalRejection?

    /// Inspects the journal on `volume`. Blocks, and holds at most one segment in memory.
    ///
    /// - Parameter expectedOwner: The required owner of the journal. Nil accepts any owner.
    public init(_ volume: any Volume, expectedOwner: StoreHolder? = nil) throws(SystemError) {
        let check = try JournalCheck(volume, expectedOwner: expectedOwner, checkingRecords: true)
        owner = check.owner
        snapshot = check.snapshot.map { Snapshot(number: $0.number, begin: $0.begin, end: $0.end) }
        highestWatermark = check.highestWatermark
        tornTail = check.tornTail
        rejection = check.rejection
        let firstEmpty = check.empty.first?.number ?? .max
        segments =
            check.superseded.map { Segment($0, .superseded) }
            + check.segments.map { scan in
                var scan = scan
                // Treat trailing zeros as harmless padding only if recovery would accept the journal. In a rejected
                // journal, the zeros may stand where records were lost.
                if scan.isPadded, check.rejection == nil { (scan.bytes, scan.flaw) = (scan.end, nil) }
                return Segment(scan, scan.number >= firstEmpty ? .prepared : .inUse)
            }
    }
}

extension JournalInspection.Segment {
    init(_ scan: SegmentScan, _ role: JournalInspection.Role) {
        file = scan.file
        bytes = scan.bytes
        intactBytes = scan.end
        groups = scan.groups
        records = scan.records
        recordBytes = scan.recordBytes
        writtenAt = scan.writtenAt
        switch scan.header {
        case .success: flaw = scan.flaw?.reason
        case .failure(.damaged(let reason)): flaw = reason
        case .failure(.unsupportedVersion(let version)):
            flaw = "format \(version), which this version of Apus does not support"
        }
        intactAfterFlaw = scan.intactAfterFlaw
        self.role = role
    }
}
