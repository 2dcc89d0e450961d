import ApusPrimitives

/// A time zone's UTC offsets and their changes, read from a file of the system's IANA time zone database (TZif, RFC
/// 8536).
///
/// The rule for future changes at the end of the file is expanded up to the year `Limits.zoneYear`. After that year,
/// the offset stays constant.
public struct TimeZoneRules: Hashable, Sendable {
    private let initialOffset: Int64
    private let changes: [Change]

    struct Change: Hashable, Sendable {
        /// The time of the change, in seconds since 1970 UTC.
        var at: Int64
        /// The offset after the change, in seconds ahead of UTC.
        var offset: Int64
    }

    /// A period with a constant UTC offset.
    struct Span {
        /// The start in seconds since 1970. Nil if the span precedes all changes.
        var start: Int64?
        /// The end in seconds since 1970. Nil if the span follows all changes.
        var end: Int64?
        var offset: Int64
        /// The UTC offset before the span started.
        var previousOffset: Int64
    }

    public static let utc = TimeZoneRules(initialOffset: 0, changes: [])

    init(initialOffset: Int64, changes: [Change]) {
        self.initialOffset = initialOffset
        var offset = initialOffset
        // Drops transitions that do not change the offset, since only the offset matters here.
        self.changes = changes.filter { change in
            defer { offset = change.offset }
            return change.offset != offset
        }
    }

    /// Parses the content of a TZif file.
    public init(name: String, file bytes: [UInt8]) throws(ScheduleError) {
        let content: (initialOffset: Int64, changes: [Change])
        do throws(ScheduleError) {
            var reader = TimeZoneReader(bytes)
            content = try reader.readOffsetsAndChanges()
        } catch {
            throw ScheduleError("the node's tzdata file for \(name) is invalid: \(error)")
        }
        self.init(initialOffset: content.initialOffset, changes: content.changes)
    }

    func offsetSpan(containingSecond time: Int64) -> Span {
        var (low, high) = (0, changes.count)
        while low < high {
            let middle = (low + high) / 2
            if changes[middle].at <= time { low = middle + 1 } else { high = middle }
        }
        let end = low < changes.count ? changes[low].at : nil
        guard low > 0 else { return Span(end: end, offset: initialOffset, previousOffset: initialOffset) }
        return Span(
            start: changes[low - 1].at, end: end, offset: changes[low - 1].offset,
            previousOffset: low > 1 ? changes[low - 2].offset : initialOffset)
    }

    /// Returns whether `name` is a well-formed zone name, which cannot escape the time zone directory when used as a
    /// path.
    public static func isValidZoneName(_ name: String) -> Bool {
        (1...Limits.nameBytes).contains(name.utf8.count)
            && name.split(separator: "/", omittingEmptySubsequences: false).allSatisfy { part in
                part.first?.isLetter == true
                    && part.utf8.allSatisfy { byte in
                        (0x30...0x39).contains(byte) || (0x41...0x5A).contains(byte) || (0x61...0x7A).contains(byte)
                            || [0x2B, 0x2D, 0x5F].contains(byte)
                    }
            }
    }
}

/// Parses a TZif file. The file may be corrupt or of another type, so every length is validated before use.
private struct TimeZoneReader {
    private let bytes: [UInt8]
    private var position = 0

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    private struct Header {
        var version: UInt8
        var utcCount, standardCount, leapCount, timeCount, typeCount, letterCount: Int
    }

    mutating func readOffsetsAndChanges() throws(ScheduleError) -> (
        initialOffset: Int64, changes: [TimeZoneRules.Change]
    ) {
        var header = try readHeader()
        var width = 4
        if header.version >= UInt8(ascii: "2") {
            // Skips the first data block, which exists for 32-bit readers and may be empty.
            let types = header.typeCount * 6 + header.letterCount
            try skip(
                byteCount: header.timeCount * 5 + types + header.leapCount * 8 + header.standardCount + header.utcCount)
            header = try readHeader()
            width = 8
        }
        guard header.leapCount == 0 else { throw ScheduleError("time zones with leap seconds are not supported") }
        guard header.typeCount > 0 else { throw ScheduleError("the file defines no local time type") }
        var times: [Int64] = []
        for _ in 0..<header.timeCount { times.append(try readInteger(byteCount: width)) }
        var kinds: [Int] = []
        for _ in 0..<header.timeCount { kinds.append(Int(try readInteger(byteCount: 1) & 0xFF)) }
        var offsets: [Int64] = []
        for _ in 0..<header.typeCount {
            offsets.append(try readInteger(byteCount: 4))
            try skip(byteCount: 2)
        }
        guard kinds.allSatisfy({ $0 < offsets.count }) else {
            throw ScheduleError("the file refers to an undefined local time type")
        }
        guard zip(times, times.dropFirst()).allSatisfy({ $0 < $1 }) else {
            throw ScheduleError("the transition times are not in ascending order")
        }
        guard times.last ?? 0 <= Limits.zoneTimes.upperBound else {
            throw ScheduleError("the file has a transition after the year 9999")
        }
        // Clamps the times, because some TZif files start with a placeholder transition billions of years in the past.
        times = times.map { max($0, Limits.zoneTimes.lowerBound) }
        guard offsets.allSatisfy({ abs($0) <= 26 * 3600 }) else { throw ScheduleError("a UTC offset is out of range") }
        var changes = zip(times, kinds).map { TimeZoneRules.Change(at: $0, offset: offsets[$1]) }
        if width == 8 {
            try skip(byteCount: header.letterCount + header.standardCount + header.utcCount)
            var footer = PosixTimeZone(try readFooter())
            changes += try footer.clockChanges(afterSecond: times.last)
        }
        return (offsets[0], changes)
    }

    private mutating func readHeader() throws(ScheduleError) -> Header {
        guard bytes.count >= position + 44, Array(bytes[position..<position + 4]) == Array("TZif".utf8) else {
            throw ScheduleError("the file is not in TZif format")
        }
        let version = bytes[position + 4]
        position += 20
        var counts: [Int] = []
        for _ in 0..<6 {
            let count = try readInteger(byteCount: 4)
            guard (0...10_000).contains(count) else {
                throw ScheduleError("the file header has an invalid entry count (\(count))")
            }
            counts.append(Int(count))
        }
        return Header(
            version: version, utcCount: counts[0], standardCount: counts[1], leapCount: counts[2],
            timeCount: counts[3], typeCount: counts[4], letterCount: counts[5])
    }

    private mutating func skip(byteCount count: Int) throws(ScheduleError) {
        guard bytes.count - position >= count else { throw ScheduleError("the file is truncated") }
        position += count
    }

    /// Reads a signed big-endian integer of `width` bytes.
    private mutating func readInteger(byteCount width: Int) throws(ScheduleError) -> Int64 {
        guard bytes.count - position >= width else { throw ScheduleError("the file is truncated") }
        var value: UInt64 = 0
        for byte in bytes[position..<position + width] { value = value << 8 | UInt64(byte) }
        position += width
        let shift = UInt64(64 - 8 * width)
        return Int64(bitPattern: value << shift) >> Int64(shift)
    }

    private mutating func readFooter() throws(ScheduleError) -> [UInt8] {
        guard position < bytes.count, bytes[position] == UInt8(ascii: "\n"),
            let end = bytes[(position + 1)...].firstIndex(of: UInt8(ascii: "\n"))
        else { throw ScheduleError("the file has no TZ rule on its last line") }
        return Array(bytes[(position + 1)..<end])
    }
}

extension Limits {
    /// The last year for which clock changes are computed.
    static let zoneYear: Int64 = 2120
    /// The range of the years 1 to 9999, in seconds since 1970.
    static let zoneTimes = -62_135_596_800...Timestamp.last.milliseconds / 1000
}
