import ApusService
import Foundation

/// A backup on a disk, which may be larger than the memory. It is read twice: to see that it is whole, and to send it.
struct BackupFile {
    /// Of a page, or of the file.
    struct LastLine: Decodable {
        var kind: String
        var after: String?
        var settings: Int?
        var keys: Int?
        var tasks: Int?
        var workflows: Int?
        var missingResults: Int?
        var crc32: UInt32?
    }

    let path: String
    private let bytes: Data

    /// What is sent in one request, unless a single line is longer.
    private static let partBytes = 1 << 20

    init(_ path: String) throws(CommandFailure) {
        self.path = path
        do {
            bytes =
                path == "-"
                ? try FileHandle.standardInput.readToEnd() ?? Data()
                : try Data(contentsOf: URL(fileURLWithPath: path), options: .alwaysMapped)
        } catch {
            throw CommandFailure("\(path) cannot be read: \(error.localizedDescription)")
        }
    }

    /// Whole lines.
    var parts: some Sequence<[UInt8]> {
        sequence(state: 0) { [bytes] start -> [UInt8]? in
            guard start < bytes.count else { return nil }
            let cut = min(start + Self.partBytes, bytes.count)
            let end = bytes[start..<cut].lastIndex(of: 0x0A) ?? bytes[cut...].firstIndex(of: 0x0A) ?? bytes.count - 1
            defer { start = end + 1 }
            return [UInt8](bytes[start...end])
        }
    }

    /// Half a backup looks like a whole one of a smaller cluster.
    func requireWhole() throws(CommandFailure) {
        var checksum = BackupChecksum()
        var last: [UInt8] = []
        for part in parts {
            checksum.update(last[...])
            last = part
        }
        guard let end = LastLine(of: last[...]), end.kind == "end" else {
            throw CommandFailure(
                "\(path) lacks the last line of a backup: it was cut off, or is none. Nothing was changed")
        }
        checksum.update(last[..<LastLine.start(in: last[...])])
        guard checksum.value == end.crc32 else {
            throw CommandFailure(
                "\(path) has another checksum than its last line says: it is damaged. Nothing was changed")
        }
    }
}

extension BackupFile.LastLine {
    fileprivate static func start(in lines: ArraySlice<UInt8>) -> Int {
        lines.dropLast().lastIndex(of: 0x0A).map { $0 + 1 } ?? lines.startIndex
    }

    init?(of lines: ArraySlice<UInt8>) {
        let decoder = JSONDecoder()
        decoder.keyDecodingStrategy = .convertFromSnakeCase
        // Dropped: the caller says that it is none.
        guard let line = try? decoder.decode(Self.self, from: Data(lines[Self.start(in: lines)...])) else { return nil }
        self = line
    }
}
