import ApusPrimitives

/// A part of the register: the file `7.ended` with lines, and `7.hidden` with what was hidden while that was written.
///
/// A full one is renamed to `7.FIRST.LAST.ended`, with the times of its lines, so that a search knows what to read.
/// What hides a line is in its segment or in a later one, and so is kept as long as the line.
struct ArchiveSegment {
    var number: Int
    /// Nil: the name of its file does not tell.
    var span: ClosedRange<Timestamp>?
    var entryBytes = 0
    var hiddenBytes = 0

    var bytes: Int { entryBytes + hiddenBytes }
    var hiddenFile: String { "\(number).hidden" }
    var entriesFile: String {
        span.map { "\(number).\($0.lowerBound.milliseconds).\($0.upperBound.milliseconds).ended" } ?? "\(number).ended"
    }

    /// Ascending.
    static func listSegments(in directory: any HistoryDirectory) throws -> [ArchiveSegment] {
        var segments: [Int: ArchiveSegment] = [:]
        for (name, size) in try directory.fileSizes().sorted(by: { $0.key < $1.key }) {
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
        return segments.values.sorted { $0.number < $1.number }
    }

    /// Calls `body` with each line of the whole blocks, the newest block first. The unpacker stands behind the key.
    static func forEachEntry(of file: [UInt8], _ body: (ArchiveEntry.Key, inout Unpacker, _ start: Int) throws -> Void)
    {
        for block in Blocks.validBodyRanges(in: file).reversed() {
            var entries = Unpacker(file, in: block)
            while !entries.isAtEnd {
                let start = entries.position
                // Dropped: a line that cannot be read is lost, and the next one is tried.
                try? entries.readSection { try body(try ArchiveEntry.Key(from: &$0), &$0, start) }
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
