import ApusCLibuv
import Glibc

/// Small files that are replaced as a whole and survive a loss of power, by calls that block.
public enum DurableFile {
    /// Appended to the name while the new content is written.
    public static let temporarySuffix = ".new"

    /// How much room a file that is replaced with `keepsRoom` has for its next content, at least.
    package static let reservedBytes = 64 << 10

    /// Replaces or creates the file. When this returns, `bytes` are durable; if it throws, the old content is, unless
    /// only the directory's sync failed: then either is. Two threads may not replace one file at a time.
    ///
    /// - Parameter keepsRoom: the file with the old content stays under the temporary name, with its room on the disk: the next
    ///   content goes there, also when the disk has become full.
    public static func replace(_ path: String, with bytes: [UInt8], reservesSpace: Bool = false) throws(SystemError) {
        let temporary = path + temporarySuffix
        let descriptor = try open(temporary, O_WRONLY | O_CREAT | (reservesSpace ? 0 : O_TRUNC) | O_CLOEXEC)
        do throws(SystemError) {
            do throws(SystemError) {
                try write(bytes, to: descriptor, path: temporary)
                if reservesSpace {
                    try truncateIfLonger(descriptor, to: bytes.count, path: temporary)
                    // Where there is none, what is written is enough for now.
                    _ = reserveSpace(max(reservedBytes, 2 * bytes.count), for: descriptor)
                }
                try checkedSystemCall("sync \(temporary)") { fdatasync(descriptor) }
            } catch {
                close(descriptor)
                throw error
            }
            // Late errors of a network file system come here.
            try checkedSystemCall("close \(temporary)") { close(descriptor) }
            if !reservesSpace || apus_exchange(temporary, path) != 0 {
                try checkedSystemCall("rename \(temporary) to \(path)") { rename(temporary, path) }
            }
        } catch {
            // The room is for the next attempt.
            if !reservesSpace { unlink(temporary) }
            throw error
        }
        try syncDirectory(of: path)
        if reservesSpace, access(temporary, F_OK) != 0 { createReservedFile(temporary) }
    }

    /// To make a file shorter gives room back: not if it has the right length.
    private static func truncateIfLonger(_ descriptor: Int32, to length: Int, path: String) throws(SystemError) {
        var status = stat()
        try checkedSystemCall("stat \(path)") { fstat(descriptor, &status) }
        if status.st_size > length {
            try checkedSystemCall("truncate \(path)") { ftruncate(descriptor, off_t(length)) }
        }
    }

    /// Best effort: a disk that is full now may have room when it matters.
    private static func createReservedFile(_ path: String) {
        let descriptor = Glibc.open(path, O_WRONLY | O_CREAT | O_CLOEXEC, 0o600)
        guard descriptor >= 0 else { return }
        _ = reserveSpace(reservedBytes, for: descriptor)
        close(descriptor)
    }

    /// The content, or nil if there is no such file. A file of more than `limit` bytes is refused with EFBIG.
    public static func read(_ path: String, upTo limit: Int) throws(SystemError) -> [UInt8]? {
        let descriptor: Int32
        do throws(SystemError) { descriptor = try open(path, O_RDONLY | O_CLOEXEC) } catch {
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

    package static func open(_ path: String, _ flags: Int32) throws(SystemError) -> Int32 {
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

    /// Makes the name of a file durable.
    package static func syncDirectory(of path: String) throws(SystemError) {
        try sync(directory: path.lastIndex(of: "/").map { $0 == path.startIndex ? "/" : String(path[..<$0]) } ?? ".")
    }

    /// Makes creations, renames and removals in it durable.
    package static func sync(directory: String) throws(SystemError) {
        let descriptor = try open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(descriptor) }
        try checkedSystemCall("sync \(directory)") { sync(openDirectory: descriptor) }
    }

    /// `fsync` for a directory: returns 0, or -1 and sets errno. A file system that cannot sync directories counts as success,
    /// because it offers no other way to make a name durable.
    package static func sync(openDirectory descriptor: Int32) -> Int32 {
        fsync(descriptor) == 0 || [EINVAL, EOPNOTSUPP, ENOSYS].contains(errno) ? 0 : -1
    }

    /// Reserves room on the disk for the file's first `bytes` bytes; its length stays. As a call of the system: 0, or -1
    /// and errno: ENOSPC, EDQUOT; EOPNOTSUPP where the file system cannot.
    package static func reserveSpace(_ bytes: Int, for descriptor: Int32) -> Int32 { apus_reserve(descriptor, bytes) }

    package static func checkedSystemCall(_ operation: @autoclosure () -> String, _ body: () -> Int32)
        throws(SystemError)
    {
        guard body() != 0 else { return }
        let code = errno
        throw SystemError(operation: operation(), code: code)
    }
}
