import Glibc

/// An exclusive lock on a directory, held until `release` is called or the process exits.
///
/// Another process may `borrow` an unlocked directory for a few milliseconds. The borrower also locks the directory
/// itself, which tells a starting process to wait instead of reporting a conflict.
public final class DirectoryLock: Sendable {
    /// The name of the lock file in the directory. The file is never deleted.
    public static let fileName = "lock"

    private let descriptor: Int32
    private let releaseOnce = Once()

    /// Acquires the lock. Throws `Conflict` if the directory is already locked, or `SystemError` if the lock file
    /// cannot be opened, locked or written.
    public init(_ directory: String) throws {
        let path = directory + "/" + Self.fileName
        let gate = Self.waitForBorrower(of: directory)
        defer { if let gate { Self.unlockAndClose(gate) } }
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

    /// Runs `body` while holding the lock of a directory that is not in use, and blocks until it returns. Throws if the
    /// directory is locked, has never been locked, or belongs to another user, who could not read the files that `body`
    /// creates.
    public static func borrow<Value>(_ directory: String, _ body: () -> Value) throws(SystemError) -> Value {
        let gate = try DurableFile.openDescriptor(at: directory, flags: O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { unlockAndClose(gate) }
        try DurableFile.runSystemCallOrThrow("lock \(directory)") { flock(gate, LOCK_EX | LOCK_NB) }
        let path = directory + "/" + fileName
        let lock = try DurableFile.openDescriptor(at: path, flags: O_RDWR | O_CLOEXEC)
        defer { unlockAndClose(lock) }
        var status = stat()
        try DurableFile.runSystemCallOrThrow("stat \(path)") { fstat(lock, &status) }
        guard status.st_uid == geteuid() else {
            throw SystemError(operation: "lock \(path)", code: EPERM, advice: "the directory belongs to another user")
        }
        try DurableFile.runSystemCallOrThrow("lock \(path)") { flock(lock, LOCK_EX | LOCK_NB) }
        return body()
    }

    /// Waits up to 5 s until the directory is not borrowed. Returns a descriptor that keeps borrowers out, or nil if the
    /// directory cannot be opened.
    private static func waitForBorrower(of directory: String) -> Int32? {
        // Dropped: the error, which opening the lock file reports too.
        guard let gate = try? DurableFile.openDescriptor(at: directory, flags: O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        else {
            return nil
        }
        for _ in 0..<1000 {
            guard flock(gate, LOCK_EX | LOCK_NB) != 0, errno == EWOULDBLOCK else { break }
            usleep(5000)
        }
        return gate
    }

    /// Unlocks explicitly, because a child process shares the descriptor between its fork and its exec.
    private static func unlockAndClose(_ descriptor: Int32) {
        flock(descriptor, LOCK_UN)
        close(descriptor)
    }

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
