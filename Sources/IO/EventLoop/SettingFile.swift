import Glibc

/// A file that a setting names, or that has settings. A wrong name may lead to one without an end, so it is read up to a bound.
public enum SettingFile {
    public static let mostBytes = 64 << 10

    /// Why it cannot be read.
    public struct Unreadable: Error, CustomStringConvertible {
        public let description: String
        public var isTooLarge = false

        public init(description: String, isTooLarge: Bool = false) {
            self.description = description
            self.isTooLarge = isTooLarge
        }
    }

    /// It may be a pipe, too.
    public static func bytes(at path: String) throws(Unreadable) -> [UInt8] {
        guard let file = fopen(path, "re") else { throw Unreadable(description: String(cString: strerror(errno))) }
        defer { fclose(file) }
        var bytes = [UInt8](repeating: 0, count: mostBytes + 1)
        let count = Int(fread(&bytes, 1, numericCast(mostBytes + 1), file))
        guard ferror(file) == 0 else { throw Unreadable(description: String(cString: strerror(errno))) }
        guard count <= mostBytes else {
            throw Unreadable(description: "the file is larger than \(mostBytes) bytes", isTooLarge: true)
        }
        return Array(bytes[..<count])
    }
}
