import ApusCLibuv
import Glibc

/// Blocking operations on small files that are replaced atomically and survive a power loss.
public enum DurableFile {
    /// The suffix of the temporary file to which new content is written.
    public static let temporarySuffix = ".new"

    /// The minimum disk space reserved for the next version of a file that `replaceFile` writes.
    package static let reservedBytes = 64 << 10

    /// Atomically replaces or creates a file.
    ///
    /// On return, `bytes` are durable. If this function throws, the old content remains, unless only the directory sync
    /// failed; in that case either version may survive. Two threads must not replace the same file concurrently.
    ///
    /// The old file and its disk space are kept under the temporary name, so that the next replacement succeeds even on
    /// a full disk. For the same reason, the temporary file remains after an error.
    public static func replaceFile(at path: String, with bytes: [UInt8]) throws(SystemError) {
        let temporary = path + temporarySuffix
        let descriptor = try openDescriptor(at: temporary, flags: O_WRONLY | O_CREAT | O_CLOEXEC)
        do throws(SystemError) {
            try write(bytes, to: descriptor, path: temporary)
            try truncateIfLonger(descriptor, to: bytes.count, path: temporary)
            // Ignore a failed reservation. The space is only for a future version of the file, and the current content
            // is already written.
            _ = reserveSpace(bytes: max(reservedBytes, 2 * bytes.count), for: descriptor)
            try runSystemCallOrThrow("sync \(temporary)") { fdatasync(descriptor) }
        } catch {
            close(descriptor)
            throw error
        }
        // Network file systems may report write errors only on close.
        try runSystemCallOrThrow("close \(temporary)") { close(descriptor) }
        if apus_exchange(temporary, path) != 0 {
            try runSystemCallOrThrow("rename \(temporary) to \(path)") { rename(temporary, path) }
        }
        try syncParentDirectory(of: path)
        if access(temporary, F_OK) != 0 { createFileWithReservedSpace(at: temporary) }
    }

    /// Truncates the file only if it is longer than `length`, because truncation also releases reserved disk space.
    private static func truncateIfLonger(_ descriptor: Int32, to length: Int, path: String) throws(SystemError) {
        var status = stat()
        try runSystemCallOrThrow("stat \(path)") { fstat(descriptor, &status) }
        if status.st_size > length {
            try runSystemCallOrThrow("truncate \(path)") { ftruncate(descriptor, off_t(length)) }
        }
    }

    /// Creates an empty file and reserves disk space for it. Failures are ignored, because disk space may be available
    /// again by the time the file is written.
    private static func createFileWithReservedSpace(at path: String) {
        let descriptor = Glibc.open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { return }
        _ = reserveSpace(bytes: reservedBytes, for: descriptor)
        close(descriptor)
    }

    /// Returns the file's content, or nil if the file does not exist. Throws EFBIG if the file is larger than `limit`
    /// bytes.
    public static func read(_ path: String, upTo limit: Int) throws(SystemError) -> [UInt8]? {
        let descriptor: Int32
        do throws(SystemError) { descriptor = try openDescriptor(at: path, flags: O_RDONLY | O_CLOEXEC) } catch {
            if error.code == ENOENT { return nil }
            throw error
        }
        defer { close(descriptor) }
        var bytes: [UInt8] = []
        var chunk = [UInt8](repeating: 0, count: 16_384)
        while true {
            let count = Glibc.read(descriptor, &chunk, chunk.count)
            if count == 0 { return bytes }
            if count < 0 {
                let code = errno
                guard code == EINTR else { throw SystemError(operation: "read \(path)", code: code) }
                continue
            }
            guard bytes.count + count <= limit else {
                throw SystemError(
                    operation: "read \(path)", code: EFBIG, advice: "the size limit is \(limit) bytes")
            }
            bytes += chunk[..<count]
        }
    }

    package static func openDescriptor(at path: String, flags: Int32) throws(SystemError) -> Int32 {
        while true {
            let descriptor = Glibc.open(path, flags, 0o600)
            if descriptor >= 0 { return descriptor }
            let code = errno
            guard code == EINTR else { throw SystemError(operation: "open \(path)", code: code) }
        }
    }

    static func write(_ bytes: [UInt8], to descriptor: Int32, path: String) throws(SystemError) {
        var position = 0
        while position < bytes.count {
            let count = bytes.withUnsafeBytes {
                Glibc.write(descriptor, $0.baseAddress?.advanced(by: position), $0.count - position)
            }
            if count >= 0 {
                position += count
            } else if errno != EINTR {
                throw SystemError(operation: "write \(path)", code: errno)
            }
        }
    }

    /// Syncs the directory that contains `path`, which makes the file's name durable.
    package static func syncParentDirectory(of path: String) throws(SystemError) {
        try sync(directory: path.lastIndex(of: "/").map { $0 == path.startIndex ? "/" : String(path[..<$0]) } ?? ".")
    }

    /// Makes file creations, renames and removals in `directory` durable.
    package static func sync(directory: String) throws(SystemError) {
        let descriptor = try openDescriptor(at: directory, flags: O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(descriptor) }
        try runSystemCallOrThrow("sync \(directory)") { sync(openDirectory: descriptor) }
    }

    /// Calls `fsync` on a directory. Returns 0, or returns -1 and sets errno. A file system that cannot sync
    /// directories counts as success, because it offers no other way to make a name durable.
    package static func sync(openDirectory descriptor: Int32) -> Int32 {
        fsync(descriptor) == 0 || [EINVAL, EOPNOTSUPP, ENOSYS].contains(errno) ? 0 : -1
    }

    /// Reserves disk space for the first `bytes` bytes of a file, without changing its length. Returns 0, or returns -1
    /// and sets errno to ENOSPC, EDQUOT, or EOPNOTSUPP if the file system does not support reservations.
    package static func reserveSpace(bytes: Int, for descriptor: Int32) -> Int32 { apus_reserve(descriptor, bytes) }

    /// Frees the disk space of a range, which then reads as zeros. Returns 0, or -1 with `errno` set.
    package static func punchHole(at range: Range<Int>, in descriptor: Int32) -> Int32 {
        apus_punch_hole(descriptor, range.lowerBound, range.count)
    }

    package static func runSystemCallOrThrow(_ operationDescription: @autoclosure () -> String, _ body: () -> Int32)
        throws(SystemError)
    {
        guard body() != 0 else { return }
        let code = errno
        throw SystemError(operation: operationDescription(), code: code)
    }
}
