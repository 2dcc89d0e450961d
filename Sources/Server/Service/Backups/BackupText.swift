import ApusPrimitives

/// Operations that scan every byte of a backup file. The CLI uses them, but they are defined in this module for speed,
/// because the CLI module is built without optimization.
package enum BackupText {
    package static func lineCount(of bytes: [UInt8]) -> Int { bytes.count { $0 == 0x0A } }

    /// Returns whether the line has only whitespace. Other control characters, such as a block of zeros, are damage.
    package static func isBlank(_ line: some Sequence<UInt8>) -> Bool {
        line.allSatisfy { $0 == 0x20 || $0 == 0x09 || $0 == 0x0D }
    }

    /// Converts CRLF line endings to LF. A backup is written without any CR, so this restores the original bytes.
    package static func withoutCarriageReturns(_ bytes: [UInt8]) -> [UInt8] {
        bytes.contains(0x0D) ? bytes.filter { $0 != 0x0D } : bytes
    }

    /// Replaces each line whose `kind` field is one of `kinds` with an empty line, so that the other lines keep their
    /// line numbers.
    ///
    /// - Returns: the edited bytes, and the number of non-blank lines that remain.
    package static func blankingLines(ofKinds kinds: [String], in bytes: [UInt8]) -> (bytes: [UInt8], count: Int) {
        let spellings = kinds.map { Array("\"\($0)\"".utf8)[...] }
        let lines = bytes.split(separator: 0x0A, omittingEmptySubsequences: false).map { line in
            JSONPullParser.rawValue(atPath: ["kind"], in: Array(line)).map(spellings.contains) == true ? [] : line
        }
        return (Array(lines.joined(separator: [0x0A])), lines.count { !isBlank($0) })
    }

    /// Returns the first JSON syntax error in the non-blank lines, or nil if there is none.
    package static func syntaxError(in bytes: [UInt8]) -> (offset: Int, reason: String)? {
        for line in bytes.split(separator: 0x0A) where !isBlank(line) {
            var parser = JSONPullParser(bytes, in: line.indices, maximumDepth: 4 * Limits.jsonDepth + 1)
            do {
                try parser.skipValue()
                try parser.requireEndOfInput()
            } catch {
                return (error.offset, error.reason)
            }
        }
        return nil
    }
}
