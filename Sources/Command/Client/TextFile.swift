import ApusPrimitives
package import Foundation

/// Helpers for files that people edit and save themselves.
package enum TextFile {
    /// The contents as UTF-8, without a byte order mark. Windows PowerShell and Notepad may save files as UTF-16.
    package static func utf8(_ contents: Data) -> Data {
        if contents.starts(with: [0xEF, 0xBB, 0xBF]) { return contents.dropFirst(3) }
        let isLittleEndian = contents.starts(with: [0xFF, 0xFE])
        guard isLittleEndian || contents.starts(with: [0xFE, 0xFF]),
            let text = String(
                data: contents.dropFirst(2), encoding: isLittleEndian ? .utf16LittleEndian : .utf16BigEndian)
        else { return contents }
        return Data(text.utf8)
    }

    /// Reads a JSON document, and reports a syntax error with its position.
    ///
    /// - Parameter path: - is the standard input.
    static func json(at path: String) throws -> [UInt8] {
        let bytes = Array(utf8(Data(try Workflow.body(of: path))))
        // The node enforces its own limit on the depth, and names the field.
        var parser = JSONPullParser(bytes, maximumDepth: 4 * Limits.jsonDepth)
        do throws(JSONError) {
            try parser.skipValue()
            try parser.finish()
        } catch {
            throw CommandFailure(syntaxError(error.reason, at: error.offset, in: bytes, of: path))
        }
        return bytes
    }

    /// `PATH:LINE:COLUMN: invalid JSON: REASON`
    ///
    /// - Parameter firstLine: the number of the line with which `bytes` begin.
    static func syntaxError(
        _ reason: String, at offset: Int, in bytes: [UInt8], of path: String, firstLine: Int = 1
    ) -> String {
        let lines = bytes.prefix(offset).split(separator: 0x0A, omittingEmptySubsequences: false)
        let column = String(decoding: lines.last ?? [], as: UTF8.self).unicodeScalars.count + 1
        return "\(name(of: path)):\(firstLine + lines.count - 1):\(column): invalid JSON: \(reason)"
    }

    static func name(of path: String) -> String { path == "-" ? "standard input" : path }
}
