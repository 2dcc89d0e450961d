import ApusPrimitives

/// One segment of the task archive, stored as two files. A file such as `7.ended` holds the entries of finished tasks.
/// `7.hidden` holds the tombstones written in the same period, which hide the entries of retried or purged tasks.
///
/// When the segment is full, its entries file is renamed to `7.FIRST.LAST.ended`. FIRST and LAST are the earliest and
/// latest finish times, which let a search skip the segment.
///
/// A tombstone is never in an earlier segment than the entry that it hides, so it is kept at least as long as that
/// entry.
struct ArchiveSegment {
    var number: Int
    /// The range of the entries' finish times. Nil if the file name has no range, because the segment is still open.
    var span: ClosedRange<Timestamp>?
    var entryBytes = 0
    var hiddenBytes = 0

    var bytes: Int { entryBytes + hiddenBytes }
    var hiddenFile: String { "\(number).hidden" }
    var entriesFile: String {
        span.map { "\(number).\($0.lowerBound.milliseconds).\($0.upperBound.milliseconds).ended" } ?? "\(number).ended"
    }

    /// Returns the segments in `directory`, sorted by number.
    static func listSegments(in directory: any HistoryDirectory) throws -> [ArchiveSegment] {
        var segments: [Int: ArchiveSegment] = [:]
        for (name, size) in try directory.fileSizes().indexSorted(by: { $0.key < $1.key }) {
            let parts = name.split(separator: ".")
            guard let number = parts.first.flatMap({ UInt32($0) }).map({ Int($0) }) else { continue }
            var segment = segments[number] ?? ArchiveSegment(number: number)
            if name == segment.hiddenFile {
                segment.hiddenBytes = size
            } else {
                let times = parts.dropFirst().compactMap { Int64($0).flatMap { Timestamp(validating: $0) } }
                segment.span = times.count == 2 && times[0] <= times[1] ? times[0]...times[1] : nil
                guard name == segment.entriesFile else { continue }
                segment.entryBytes = size
            }
            segments[number] = segment
        }
        return segments.values.indexSorted { $0.number < $1.number }
    }

    /// Calls `body` for each entry in the intact blocks of `file`, newest block first. The reader is positioned just
    /// after the entry's key.
    static func forEachEntry(
        inFileContents file: [UInt8], _ body: (ArchiveEntry.Key, inout ByteReader, _ start: Int) throws -> Void
    ) {
        for block in Blocks.validBodyRanges(in: file).reversed() {
            var entries = ByteReader(file[block])
            while entries.remaining > 0 {
                let start = entries.offset
                do {
                    var entry = try entries.readSection()
                    try body(try ArchiveEntry.Key(from: &entry), &entry, start)
                } catch {}  // Dropped: a decoding error; only the unreadable entry is skipped.
            }
        }
    }
}

extension ClosedRange<Timestamp> {
    func union(_ other: Self?) -> Self {
        guard let other else { return self }
        return Swift.min(lowerBound, other.lowerBound)...Swift.max(upperBound, other.upperBound)
    }
}
