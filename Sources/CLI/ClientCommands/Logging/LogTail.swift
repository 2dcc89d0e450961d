import Foundation

/// Reads the last lines of a log file and the lines appended later, like `tail -F`.
struct LogTail {
    private let path: String
    private var file: Int32
    private var position: Int
    /// The bytes read so far of a line that has no newline yet.
    private var partialLine: [UInt8] = []

    /// Opens the file and positions the reader before its last `lines` lines.
    init(_ path: String, lines: Int) throws {
        self.path = path
        file = -1
        position = 0
        try reopenFromStart()
        position = Self.startOffset(ofLastLines: lines, inDescriptor: file)
    }

    private static let blockBytes = 1 << 16

    private mutating func reopenFromStart() throws {
        if file >= 0 { close(file) }
        file = Foundation.open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { throw CommandFailure("cannot read \(path): \(String(cString: strerror(errno)))") }
        position = 0
    }

    /// Returns the offset at which the last `lines` lines start. Scans backward, because the file may be large.
    private static func startOffset(ofLastLines lines: Int, inDescriptor file: Int32) -> Int {
        let size = lseek(file, 0, SEEK_END)
        var end = size
        var remainingLines = lines
        while end > 0 {
            let begin = max(0, end - blockBytes)
            let bytes = readBytes(fromFileDescriptor: file, atOffset: begin, maxCount: end - begin)
            for index in bytes.indices.reversed() where bytes[index] == UInt8(ascii: "\n") {
                // The final newline does not start another line.
                if begin + index == size - 1 { continue }
                remainingLines -= 1
                if remainingLines <= 0 { return lines == 0 ? size : begin + index + 1 }
            }
            end = begin
        }
        return lines == 0 ? size : 0
    }

    private static func readBytes(fromFileDescriptor file: Int32, atOffset position: Int, maxCount count: Int)
        -> [UInt8]
    {
        [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            filled = max(0, pread(file, buffer.baseAddress, count, position))
        }
    }

    /// Returns complete lines written since the last call, including their newlines. Returns an empty array if there
    /// are none.
    mutating func readNewLines() -> [ArraySlice<UInt8>] {
        var lines: [ArraySlice<UInt8>] = []
        while lines.isEmpty {
            let bytes = Self.readBytes(fromFileDescriptor: file, atOffset: position, maxCount: Self.blockBytes)
            if bytes.isEmpty { return [] }
            position += bytes.count
            partialLine += bytes
            var begin = partialLine.startIndex
            while let end = partialLine[begin...].firstIndex(of: UInt8(ascii: "\n")) {
                lines.append(partialLine[begin...end])
                begin = end + 1
            }
            partialLine.removeFirst(begin)
        }
        return lines
    }

    /// Removes and returns the last line if it has no trailing newline.
    mutating func takePartialLine() -> [UInt8] {
        defer { partialLine = [] }
        return partialLine
    }

    /// Reopens the file and reads from its start if it was replaced or truncated.
    mutating func reopenIfRotated() throws {
        var (openFile, fileAtPath) = (stat(), stat())
        // The path may briefly not exist during log rotation.
        guard stat(path, &fileAtPath) == 0, fstat(file, &openFile) == 0 else { return }
        if fileAtPath.st_ino != openFile.st_ino || fileAtPath.st_dev != openFile.st_dev || fileAtPath.st_size < position
        {
            try reopenFromStart()
        }
    }
}
