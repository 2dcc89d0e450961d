import Glibc
import Synchronization

/// Reads a configuration file, or a file that a setting names. The size is limited because a wrong path may point to an
/// endless file.
public enum SettingFile {
    public static let maxBytes = 64 << 10

    /// The reason why a file cannot be read.
    public struct ReadError: Error, CustomStringConvertible {
        public let description: String
        public var isTooLarge = false

        public init(description: String, isTooLarge: Bool = false) {
            self.description = description
            self.isTooLarge = isTooLarge
        }
    }

    private static let pipeWasRead = Atomic(false)

    /// Whether this process has read a setting from something other than a regular file.
    public static var hasReadPipe: Bool { pipeWasRead.load(ordering: .relaxed) }

    /// Returns the content of the file or pipe at `path`.
    public static func read(at path: String) throws(ReadError) -> [UInt8] {
        guard let file = fopen(path, "re") else { throw ReadError(description: String(cString: strerror(errno))) }
        defer { fclose(file) }
        var status = stat()
        if fstat(fileno(file), &status) != 0 || status.st_mode & S_IFMT != S_IFREG {
            pipeWasRead.store(true, ordering: .relaxed)
        }
        var bytes = [UInt8](repeating: 0, count: maxBytes + 1)
        let count = Int(fread(&bytes, 1, numericCast(maxBytes + 1), file))
        guard ferror(file) == 0 else { throw ReadError(description: String(cString: strerror(errno))) }
        guard count <= maxBytes else {
            throw ReadError(description: "the file is larger than \(maxBytes) bytes", isTooLarge: true)
        }
        return Array(bytes[..<count])
    }
}
