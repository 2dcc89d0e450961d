/// Operations on the lines of a backup that touch every byte. The command line uses them, and is itself not optimized.
package enum BackupText {
    package static func lineCount(of bytes: [UInt8]) -> Int { bytes.count { $0 == 0x0A } }

    /// The lines whose kind is not one of `kinds`, without their line ends.
    package static func lines(of bytes: [UInt8], excluding kinds: [String]) -> [ArraySlice<UInt8>] {
        let prefixes = kinds.map { Array("{\"kind\":\"\($0)\"".utf8) }
        return bytes.split(separator: 0x0A).filter { line in !prefixes.contains { line.starts(with: $0) } }
    }
}
