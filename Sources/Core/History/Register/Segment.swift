import ApusPrimitives

/// A part of the register: the file `7.ended` with lines, and `7.hidden` with what was hidden while that was written.
///
/// A full one is renamed to `7.FIRST.LAST.ended`, with the times of its lines, so that a search knows what to read.
/// What hides a line is in its segment or in a later one, and so is kept as long as the line.
struct Segment {
    var number: Int
    /// Nil: the name of its file does not tell.
    var span: ClosedRange<Timestamp>?
    var lineBytes = 0
    var hiddenBytes = 0

    var bytes: Int { lineBytes + hiddenBytes }
    var hiddenFile: String { "\(number).hidden" }
    var linesFile: String {
        span.map { "\(number).\($0.lowerBound.milliseconds).\($0.upperBound.milliseconds).ended" } ?? "\(number).ended"
    }

    /// Ascending.
    static func all(in folder: any PastFolder) throws -> [Segment] {
        var segments: [Int: Segment] = [:]
        for (name, size) in try folder.sizes().sorted(by: { $0.key < $1.key }) {
            let parts = name.split(separator: ".")
            guard let number = parts.first.flatMap({ UInt32($0) }).map({ Int($0) }) else { continue }
            var segment = segments[number] ?? Segment(number: number)
            if name == segment.hiddenFile {
                segment.hiddenBytes = size
            } else {
                let times = parts.dropFirst().compactMap { Int64($0).flatMap { Timestamp(outside: $0) } }
                segment.span = times.count == 2 && times[0] <= times[1] ? times[0]...times[1] : nil
                guard name == segment.linesFile else { continue }
                segment.lineBytes = size
            }
            segments[number] = segment
        }
        return segments.values.sorted { $0.number < $1.number }
    }

    /// Calls `body` with each line of the whole blocks, the newest block first. The unpacker stands behind the key.
    static func eachLine(of file: [UInt8], _ body: (EndedTask.Key, inout Unpacker, _ start: Int) throws -> Void) {
        for block in Blocks.bodies(in: file).reversed() {
            var lines = Unpacker(file, in: block)
            while !lines.isAtEnd {
                let start = lines.position
                // Dropped: a line that cannot be read is lost, and the next one is tried.
                try? lines.part { try body(try EndedTask.Key(from: &$0), &$0, start) }
            }
        }
    }
}

extension ClosedRange<Timestamp> {
    func including(_ other: Self?) -> Self {
        guard let other else { return self }
        return Swift.min(lowerBound, other.lowerBound)...Swift.max(upperBound, other.upperBound)
    }
}
