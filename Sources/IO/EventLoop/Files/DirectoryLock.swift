import Glibc

/// An exclusive lock on a directory, held until `release` is called or the process exits.
public final class DirectoryLock: Sendable {
    /// The name of the lock file in the directory. The file is never deleted.
    public static let fileName = "lock"

    private let descriptor: Int32
    private let releaseOnce = Once()

    /// Acquires the lock. Throws `Conflict` if the directory is already locked, or `SystemError` if the lock file
    /// cannot be opened, locked or written.
    public init(_ directory: String) throws {
        let path = directory + "/" + Self.fileName
        descriptor = try DurableFile.openDescriptor(at: path, flags: O_RDWR | O_CREAT | O_CLOEXEC)
        do {
            guard flock(descriptor, LOCK_EX | LOCK_NB) == 0 else {
                let code = errno
                guard code == EWOULDBLOCK else { throw SystemError(operation: "lock \(path)", code: code) }
                throw Conflict(directory: directory, holderPID: Self.readHolderPID(fromLockFile: path))
            }
            try DurableFile.runSystemCallOrThrow("write \(path)") { ftruncate(descriptor, 0) }
            try DurableFile.write(Array("\(getpid())\n".utf8), to: descriptor, path: path)
        } catch {
            close(descriptor)
            throw error
        }
    }

    deinit { release() }

    /// Releases the lock. Idempotent.
    public func release() { if releaseOnce.tryClaim() { close(descriptor) } }

    /// The directory is locked by another process, or by another lock in this process.
    public struct Conflict: Error, Hashable, Sendable, CustomStringConvertible {
        public let directory: String
        /// The ID of the process that holds the lock. Nil if the holder has not yet written its ID to the lock file.
        public let holderPID: Int32?

        public var description: String {
            let holderName = holderPID.map { "process \($0)" } ?? "another process"
            return
                "\(directory) is in use by \(holderName); stop that process, or give this node its own data directory"
        }
    }

    private static func readHolderPID(fromLockFile path: String) -> Int32? {
        // Dropped: a read error, because the conflict can be reported without the holder's process ID.
        guard let bytes = try? DurableFile.read(path, upTo: 32) else { return nil }
        return Int32(String(decoding: bytes.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self))
    }
}
