import ApusPrimitives
import ArgumentParser
package import Foundation

/// Helpers for reading text files that users edit by hand.
package enum TextFile {
    /// Converts the contents to UTF-8 without a byte order mark. Windows PowerShell and Notepad may save files as
    /// UTF-16.
    package static func convertToUTF8(_ contents: Data) -> Data {
        if contents.starts(with: [0xEF, 0xBB, 0xBF]) { return contents.dropFirst(3) }
        let isLittleEndian = contents.starts(with: [0xFF, 0xFE])
        guard isLittleEndian || contents.starts(with: [0xFE, 0xFF]),
            let text = String(
                data: contents.dropFirst(2), encoding: isLittleEndian ? .utf16LittleEndian : .utf16BigEndian)
        else { return contents }
        return Data(text.utf8)
    }

    /// Reads a whole file or pipe. Throws if it is larger than `maxBytes`.
    ///
    /// - Parameter path: The file to read, or `-` for standard input.
    static func readContents(of path: String, maxBytes: Int) throws -> Data {
        let descriptor = path == "-" ? STDIN_FILENO : open(path, O_RDONLY | O_CLOEXEC)
        func cannotReadError() -> ValidationError {
            let reason = String(cString: strerror(errno))
            return ValidationError(
                "cannot read \(path.isEmpty ? "a file without a name" : displayName(of: path)): \(reason)")
        }
        guard descriptor >= 0 else { throw cannotReadError() }
        defer { if path != "-" { close(descriptor) } }
        var contents = Data()
        var buffer = [UInt8](repeating: 0, count: 1 << 16)
        while true {
            let count = read(descriptor, &buffer, 1 << 16)
            if count == 0 { return contents }
            guard count > 0 || errno == EINTR else { throw cannotReadError() }
            if count > 0 { contents.append(buffer, count: count) }
            guard contents.count <= maxBytes else {
                throw CommandFailure("\(displayName(of: path)) is too large; the limit is \(maxBytes) bytes")
            }
        }
    }

    /// Reads a JSON document, and reports a syntax error with its position.
    ///
    /// - Parameter path: The file to read, or `-` for standard input.
    static func readJSON(at path: String) throws -> [UInt8] {
        // Allow twice the maximum request size, because a UTF-16 file can be twice as large as its UTF-8 form.
        let bytes = Array(convertToUTF8(try readContents(of: path, maxBytes: 2 * Limits.bodyBytes)))
        guard bytes.contains(where: { $0 > 0x20 }) else {
            throw CommandFailure("\(displayName(of: path)) is empty; expected JSON")
        }
        guard !bytes.prefix(4).contains(0) else {
            throw CommandFailure(
                "\(displayName(of: path)) is not UTF-8 (it looks like UTF-16 without a byte order mark, or UTF-32); save it as UTF-8"
            )
        }
        do throws(JSONError) {
            // In valid JSON a carriage return can only be whitespace, so this turns CRLF into LF and changes no value.
            return try validatedJSON(in: bytes).filter { $0 != 0x0D }
        } catch {
            throw CommandFailure(syntaxErrorMessage(error.reason, atOffset: error.offset, in: bytes, path: path))
        }
    }

    /// Validates a JSON document, and returns it without a byte order mark or surrounding whitespace.
    static func validatedJSON(in bytes: [UInt8]) throws(JSONError) -> [UInt8] {
        // Allow deeper nesting than a node accepts. A document that is too deep then reaches the node, whose error
        // message names the offending field.
        var parser = JSONPullParser(bytes, maximumDepth: 4 * Limits.jsonDepth)
        let range = try parser.skipValue()
        try parser.requireEndOfInput()
        return Array(bytes[range])
    }

    /// Formats a syntax error as `PATH:LINE:COLUMN: invalid JSON: REASON`.
    ///
    /// - Parameter firstLine: The line number at which `bytes` starts.
    static func syntaxErrorMessage(
        _ reason: String, atOffset offset: Int, in bytes: [UInt8], path: String, firstLine: Int = 1
    ) -> String {
        let lines = bytes.prefix(offset).split(separator: 0x0A, omittingEmptySubsequences: false)
        let column = String(decoding: lines.last ?? [], as: UTF8.self).unicodeScalars.count + 1
        return "\(displayName(of: path)):\(firstLine + lines.count - 1):\(column): invalid JSON: \(reason)"
    }

    static func displayName(of path: String) -> String { path == "-" ? "standard input" : path }
}
