import Foundation

/// The end of a log, and what is written to it from then on.
struct LogTail {
    private let path: String
    private var file: Int32
    private var position: Int
    /// The beginning of a line whose end is not there yet.
    private var partialLine: [UInt8] = []

    /// - Parameter lines: how many of what is there.
    init(_ path: String, lines: Int) throws {
        self.path = path
        file = -1
        position = 0
        try reopen()
        position = Self.startOffset(ofLast: lines, in: file)
    }

    private static let blockBytes = 1 << 16

    private mutating func reopen() throws {
        if file >= 0 { close(file) }
        file = Foundation.open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { throw CommandFailure("cannot read \(path): \(String(cString: strerror(errno)))") }
        position = 0
    }

    /// Where so many lines begin, found from the end: a log may be large.
    private static func startOffset(ofLast lines: Int, in file: Int32) -> Int {
        let size = lseek(file, 0, SEEK_END)
        var end = size
        var remainingLines = lines
        while end > 0 {
            let begin = max(0, end - blockBytes)
            let bytes = read(file, at: begin, upTo: end - begin)
            for index in bytes.indices.reversed() where bytes[index] == UInt8(ascii: "\n") {
                // The end of the last line begins none.
                if begin + index == size - 1 { continue }
                remainingLines -= 1
                if remainingLines <= 0 { return lines == 0 ? size : begin + index + 1 }
            }
            end = begin
        }
        return lines == 0 ? size : 0
    }

    private static func read(_ file: Int32, at position: Int, upTo count: Int) -> [UInt8] {
        [UInt8](unsafeUninitializedCapacity: count) { buffer, filled in
            filled = max(0, pread(file, buffer.baseAddress, count, position))
        }
    }

    /// What has come since the last time, in whole lines with their ends; empty: nothing.
    mutating func readNewLines() -> [ArraySlice<UInt8>] {
        var lines: [ArraySlice<UInt8>] = []
        while lines.isEmpty {
            let bytes = Self.read(file, at: position, upTo: Self.blockBytes)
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

    /// A last line without an end.
    mutating func takePartialLine() -> [UInt8] {
        defer { partialLine = [] }
        return partialLine
    }

    /// Goes on with the file that has the name now, if it is another one, or begins again.
    mutating func reopenIfRotated() throws {
        var (openFile, fileAtPath) = (stat(), stat())
        // While it is being replaced there is none.
        guard stat(path, &fileAtPath) == 0, fstat(file, &openFile) == 0 else { return }
        if fileAtPath.st_ino != openFile.st_ino || fileAtPath.st_dev != openFile.st_dev || fileAtPath.st_size < position
        {
            try reopen()
        }
    }
}
