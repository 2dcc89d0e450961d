import ApusService
import Foundation

/// A backup file, which may be larger than memory. It is read twice: once to verify it, and once to upload it.
struct BackupFile {
    /// A line of the backup file that holds metadata instead of data: the file's header, the last line of a page of
    /// records, or the file's last line.
    struct ControlLine: Decodable {
        var kind: String
        var after: String?
        var settings: Int?
        var keys: Int?
        var tasks: Int?
        var workflows: Int?
        var missingResults: Int?
        var crc32: UInt32?
        /// The name of the cluster that was backed up. Nil on every line except the header, as is `startedAt`.
        var cluster: String?
        var startedAt: String?
    }

    let path: String
    private let bytes: Data

    /// The maximum size of one import request, in bytes. A single line that is longer is sent in a request of its own.
    private static let maxPartBytes = 1 << 20

    /// Opens the file, and undoes the changes that editors and transfers make to text files: a byte order mark, UTF-16,
    /// CRLF, and trailing blank lines.
    init(_ path: String) throws(CommandFailure) {
        self.path = TextFile.displayName(of: path)
        let descriptor = path == "-" ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC)
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0 else {
            throw CommandFailure("cannot read \(path): \(String(cString: strerror(errno)))")
        }
        let input = FileHandle(fileDescriptor: descriptor, closeOnDealloc: path != "-")
        let contents: Data
        do {
            // Read standard input and pipes into memory, because they cannot be memory-mapped.
            contents =
                path == "-" || status.st_mode & S_IFMT == S_IFIFO
                ? try input.readToEnd() ?? Data()
                : try Data(contentsOf: URL(fileURLWithPath: path), options: .alwaysMapped)
        } catch {
            throw CommandFailure("cannot read \(path): \(error.localizedDescription)")
        }
        guard !contents.starts(with: [0x1F, 0x8B]) else {
            throw CommandFailure(
                "\(self.path) is compressed with gzip; decompress it first, or pipe it through `zcat` and pass - as the file"
            )
        }
        let text = TextFile.convertToUTF8(contents)
        bytes = text[..<(text.lastIndex { $0 > 0x20 }.map { $0 + 1 } ?? text.startIndex)]
    }

    var hasCRLF: Bool { bytes.prefix { $0 != 0x0A }.last == 0x0D }

    /// The contents, split into request-sized parts of complete lines that each end in LF.
    var parts: some Sequence<[UInt8]> {
        sequence(state: bytes.startIndex) { [bytes] start -> [UInt8]? in
            guard start < bytes.endIndex else { return nil }
            let end = bytes[start...].withUnsafeBytes(Self.lengthOfPart).map { start + $0 }
            defer { start = (end ?? bytes.endIndex) + 1 }
            return BackupText.withoutCarriageReturns([UInt8](bytes[start..<(end ?? bytes.endIndex)]) + [0x0A])
        }
    }

    /// Returns the offset of the line feed that ends the first part of `text`, or nil if all of it is one part. Uses
    /// `memchr`, because lines can be megabytes long and this target is compiled without optimization.
    private static func lengthOfPart(in text: UnsafeRawBufferPointer) -> Int? {
        guard text.count > maxPartBytes, let base = text.baseAddress else { return nil }
        var end: Int?
        while case let start = (end ?? -1) + 1, let found = memchr(base + start, 0x0A, text.count - start) {
            let offset = UnsafeRawPointer(found) - base
            guard offset < maxPartBytes else { return end ?? offset }
            end = offset
        }
        return end
    }

    var firstLine: ControlLine? { ControlLine(lastLineOf: [UInt8](bytes.prefix { $0 != 0x0A })[...]) }

    /// A description of the first line that is not JSON, with its position. Nil if all lines are valid.
    var syntaxError: String? {
        var line = 1
        for part in parts {
            if let (offset, reason) = BackupText.syntaxError(in: part) {
                return TextFile.syntaxErrorMessage(reason, atOffset: offset, in: part, path: path, firstLine: line)
            }
            line += BackupText.lineCount(of: part)
        }
        return nil
    }

    /// Verifies the end line and the checksum. Without this check, a truncated backup would look like a complete backup
    /// of a smaller cluster.
    ///
    /// - Returns: The end line.
    @discardableResult func verifyIntegrity() throws(CommandFailure) -> ControlLine {
        func invalidBackupError(reason: String) -> CommandFailure {
            CommandFailure("\(path) \(reason); nothing was changed" + (syntaxError.map { "\n\($0)" } ?? ""))
        }
        var checksum = BackupChecksum()
        var last: [UInt8] = []
        for part in parts {
            checksum.addBytes(last[...])
            last = part
        }
        guard let end = ControlLine(lastLineOf: last[...]), end.kind == "end" else {
            throw invalidBackupError(reason: "is truncated or is not an Apus backup")
        }
        checksum.addBytes(last[..<ControlLine.startOfLastLine(in: last[...])])
        guard checksum.value == end.crc32 else {
            throw invalidBackupError(reason: "is damaged or was edited (checksum mismatch)")
        }
        return end
    }
}

extension BackupFile.ControlLine {
    fileprivate static func startOfLastLine(in lines: ArraySlice<UInt8>) -> Int {
        lines.dropLast().lastIndex(of: 0x0A).map { $0 + 1 } ?? lines.startIndex
    }

    init?(lastLineOf lines: ArraySlice<UInt8>) {
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        // Dropped: the decoding error, because the caller reports nil as "not a backup".
        guard let line = try? decoder.decode(Self.self, from: Data(lines[Self.startOfLastLine(in: lines)...])) else {
            return nil
        }
        self = line
    }
}
