import ApusEventLoop
import ApusPrimitives
import Glibc

/// The system calls that tests can replace to inject failures. `write`, `writeAt`, `sync` and `reserve` return -1 and
/// set `errno` on error.
struct SystemCalls: Sendable {
    var write: @Sendable (Int32, UnsafeRawPointer?, Int) -> Int = { Glibc.write($0, $1, $2) }
    var writeAt: @Sendable (Int32, UnsafeRawPointer?, Int, Int) -> Int = { pwrite($0, $1, $2, $3) }
    var ring: @Sendable (EventLoop) -> WriteRing? = { WriteRing(on: $0) }
    var sync: @Sendable (Int32) -> Int32 = { fdatasync($0) }
    var reserve: @Sendable (Int, Int32) -> Int32 = { DurableFile.reserveSpace(bytes: $0, for: $1) }
    /// Returns the bytes available to this process on the file system of an open file, or nil if unknown.
    var freeBytes: @Sendable (Int32) -> Int? = { descriptor in
        var status = statvfs()
        guard fstatvfs(descriptor, &status) == 0, status.f_blocks > 0 else { return nil }
        let (bytes, overflow) = UInt64(status.f_bavail).multipliedReportingOverflow(by: UInt64(status.f_frsize))
        return overflow ? .max : Int(clamping: bytes)
    }
}

/// Performs blocking operations on the files of one directory.
///
/// Keeps up to `Limits.volumeDescriptors` files open. Since Linux 4.13, a writeback error is reported to the next sync
/// of the file, even through another descriptor, so closing a descriptor in between cannot hide an error.
///
/// `@unchecked`: not thread-safe. `DiskVolume` uses it from one thread at a time.
final class DirectoryFiles: @unchecked Sendable {
    private let directory: String
    let calls: SystemCalls
    /// The cached descriptors, with the most recently used last.
    private var openFiles: [(name: String, descriptor: Int32)] = []
    private(set) var padded: PaddedFile?

    init(_ directory: String, calls: SystemCalls) {
        self.directory = directory
        self.calls = calls
    }

    deinit { for file in openFiles { close(file.descriptor) } }

    func path(of fileName: String) -> String { directory + "/" + fileName }

    // MARK: - Reading

    /// Returns the sorted names of the regular files in the directory. Omits the temporary files that hold reserved
    /// disk space for replacing another file.
    func listFileNames() throws(SystemError) -> [String] {
        guard let stream = opendir(directory) else {
            let code = errno
            throw SystemError(operation: "list \(directory)", code: code)
        }
        defer { closedir(stream) }
        var names: [String] = []
        while true {
            errno = 0
            guard let entry = readdir(stream) else {
                let code = errno
                guard code == 0 else { throw SystemError(operation: "list \(directory)", code: code) }
                return names.filter { !$0.hasSuffix(DurableFile.temporarySuffix) }.sorted()
            }
            let fileName = withUnsafeBytes(of: &entry.pointee.d_name) { bytes in
                String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
            }
            var type = Int32(entry.pointee.d_type)
            if type == Int32(DT_UNKNOWN) {
                var status = stat()
                try DurableFile.runSystemCallOrThrow("stat \(path(of: fileName))") {
                    lstat(path(of: fileName), &status)
                }
                type = status.st_mode & S_IFMT == S_IFREG ? Int32(DT_REG) : Int32(DT_DIR)
            }
            if type == Int32(DT_REG) { names.append(fileName) }
        }
    }

    func read(_ fileName: String, upTo maxBytes: Int) throws(SystemError) -> [UInt8]? {
        let path = path(of: fileName)
        return try Self.withFileOpenForReading(at: path) { descriptor, length throws(SystemError) in
            guard length <= maxBytes else {
                throw SystemError(
                    operation: "read \(path)", code: EFBIG, advice: "the size limit is \(maxBytes) bytes")
            }
            return try Self.read(path, descriptor: descriptor, from: 0, count: length)
        }
    }

    /// Reads up to `count` bytes at `offset`, or returns nil if the file does not exist. Thread-safe.
    ///
    /// - Parameter bypassesCache: Whether to read from the disk itself, and to leave nothing in the page cache.
    static func read(_ path: String, from offset: Int, count: Int, bypassesCache: Bool = false) throws(SystemError)
        -> [UInt8]?
    {
        try withFileOpenForReading(at: path) { descriptor, length throws(SystemError) in
            func dropCachedPages() { if bypassesCache { posix_fadvise(descriptor, offset, 0, POSIX_FADV_DONTNEED) } }
            if bypassesCache { posix_fadvise(descriptor, 0, 0, POSIX_FADV_RANDOM) }
            dropCachedPages()
            defer { dropCachedPages() }
            return try read(path, descriptor: descriptor, from: offset, count: min(count, max(0, length - offset)))
        }
    }

    /// Opens a file for reading and calls `body` with its descriptor and length. Returns nil if the file does not
    /// exist.
    private static func withFileOpenForReading(
        at path: String, _ body: (_ descriptor: Int32, _ length: Int) throws(SystemError) -> [UInt8]
    ) throws(SystemError) -> [UInt8]? {
        let descriptor: Int32
        do throws(SystemError) {
            descriptor = try DurableFile.openDescriptor(at: path, flags: O_RDONLY | O_CLOEXEC)
        } catch {
            if error.code == ENOENT { return nil }
            throw error
        }
        defer { close(descriptor) }
        var status = stat()
        try DurableFile.runSystemCallOrThrow("stat \(path)") { fstat(descriptor, &status) }
        return try body(descriptor, Int(status.st_size))
    }

    private static func read(
        _ path: String, descriptor: Int32, from offset: Int, count length: Int
    ) throws(SystemError) -> [UInt8] {
        var failure: Int32 = 0
        let bytes = [UInt8](unsafeUninitializedCapacity: length) { buffer, count in
            while count < length {
                let bytesRead = pread(
                    descriptor, buffer.baseAddress?.advanced(by: count), length - count, off_t(offset + count))
                if bytesRead > 0 {
                    count += bytesRead
                } else if bytesRead == 0 {
                    return  // The file has shrunk, so return what was read.
                } else if errno != EINTR {
                    failure = errno
                    return
                }
            }
        }
        guard failure == 0 else { throw SystemError(operation: "read \(path)", code: failure) }
        return bytes
    }

    // MARK: - Writing

    func perform(_ operation: FileOperation) throws(SystemError) {
        switch operation {
        case .create(let fileName, let byteCount): try createFile(named: fileName, reserving: byteCount)
        case .append(let fileName, let bytes): try append(bytes, to: fileName)
        case .pad(let fileName, let maxBytes):
            if padded == nil { padded = PaddedFile(fileName, at: path(of: fileName), upTo: maxBytes, calls: calls) }
        case .truncate(let fileName, let length): try truncate(fileName, to: length)
        case .rewrite(let fileName, let offset): try rewriteInPlace(fileName, from: offset)
        case .sync(let fileName): try syncToDisk(fileName)
        case .rename(let fileName, let new):
            closeCachedDescriptor(of: fileName)
            closeCachedDescriptor(of: new)
            try callRetryingIfInterrupted(describedAs: "rename \(path(of: fileName)) to \(path(of: new))") {
                Glibc.rename(path(of: fileName), path(of: new))
            }
        case .remove(let fileName):
            closeCachedDescriptor(of: fileName)
            try callRetryingIfInterrupted(describedAs: "remove \(path(of: fileName))") { unlink(path(of: fileName)) }
        case .syncDirectory: try DurableFile.sync(directory: directory)
        }
    }

    private func createFile(named fileName: String, reserving byteCount: Int) throws(SystemError) {
        closeCachedDescriptor(of: fileName)
        let descriptor = try DurableFile.openDescriptor(
            at: path(of: fileName), flags: O_WRONLY | O_APPEND | O_CREAT | O_EXCL | O_CLOEXEC)
        do throws(SystemError) {
            if byteCount > 0 { try reserveSpace(byteCount, for: descriptor, fileName: fileName) }
        } catch {
            close(descriptor)
            unlink(path(of: fileName))
            throw error
        }
        addToDescriptorCache(fileName: fileName, descriptor: descriptor)
    }

    /// Reserves disk space for a file. Throws without trying if the disk clearly has too little free space, because a
    /// failing reservation briefly takes all free space, which would make concurrent writes of small files fail.
    private func reserveSpace(_ byteCount: Int, for descriptor: Int32, fileName: String) throws(SystemError) {
        try requireFreeSpace(byteCount, on: descriptor, for: path(of: fileName))
        do throws(SystemError) {
            try callRetryingIfInterrupted(describedAs: "reserve \(byteCount) bytes for \(path(of: fileName))") {
                calls.reserve(byteCount, descriptor)
            }
        } catch {
            // File systems and seccomp filters report an unsupported `fallocate` with any of these codes.
            guard [EOPNOTSUPP, ENOSYS, EINVAL, EPERM].contains(error.code) else { throw error }
        }
    }

    private func requireFreeSpace(_ byteCount: Int, on descriptor: Int32, for path: String) throws(SystemError) {
        let margin = min(Limits.volumeMarginBytes, byteCount / 16)
        guard let available = calls.freeBytes(descriptor), available < byteCount + margin else { return }
        throw SystemError(
            operation: "reserve \(byteCount) bytes for \(path)", code: ENOSPC,
            advice: "only \(available) bytes are free")
    }

    /// Throws if the disk currently has no space for a file of `byteCount` bytes.
    func requireFreeSpace(_ byteCount: Int) throws(SystemError) {
        try withDirectoryDescriptor { descriptor throws(SystemError) in
            try requireFreeSpace(byteCount, on: descriptor, for: directory)
        }
    }

    /// Returns the free disk space in bytes, or nil if unknown. Thread-safe.
    func freeBytes() throws(SystemError) -> Int? { try withDirectoryDescriptor { calls.freeBytes($0) } }

    private func withDirectoryDescriptor<Value>(_ body: (Int32) throws(SystemError) -> Value) throws(SystemError)
        -> Value
    {
        let descriptor = try DurableFile.openDescriptor(at: directory, flags: O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(descriptor) }
        return try body(descriptor)
    }

    private func append(_ bytes: [UInt8], to fileName: String) throws(SystemError) {
        if let padded, padded.name == fileName { return try padded.append(bytes) }
        let descriptor = try cachedOrOpenedDescriptor(of: fileName)
        var position = 0
        while position < bytes.count {
            let count = bytes.withUnsafeBytes {
                calls.write(descriptor, $0.baseAddress?.advanced(by: position), $0.count - position)
            }
            if count > 0 {
                position += count
            } else if count == 0 {
                // A write that returns 0 has never been observed on a file. Treat it as an error, because retrying
                // could loop forever.
                throw SystemError(operation: "write \(path(of: fileName))", code: EIO, advice: "nothing was written")
            } else {
                let code = errno
                if code != EINTR { throw SystemError(operation: "write \(path(of: fileName))", code: code) }
            }
        }
    }

    /// Truncates a file, and then reserves its disk space again, because truncation also frees the space reserved past
    /// the end of the file. The journal needs that space to record task outcomes when the disk is full.
    private func truncate(_ fileName: String, to length: Int) throws(SystemError) {
        if padded?.name == fileName { padded = nil }
        let descriptor = try cachedOrOpenedDescriptor(of: fileName)
        var before = stat()
        try callRetryingIfInterrupted(describedAs: "stat \(path(of: fileName))") { fstat(descriptor, &before) }
        try callRetryingIfInterrupted(describedAs: "truncate \(path(of: fileName))") {
            ftruncate(descriptor, off_t(length))
        }
        let byteCount = Int(before.st_blocks) * 512
        // Dropped: a failed reservation, because the journal does not rely on reserved space in a truncated file.
        if byteCount > Int(before.st_size) + Limits.paddingBytes { _ = calls.reserve(byteCount, descriptor) }
    }

    /// Rewrites a file in place from `offset` on. Opens a separate descriptor, because the cached ones always append.
    private func rewriteInPlace(_ fileName: String, from offset: Int) throws(SystemError) {
        let descriptor = try DurableFile.openDescriptor(at: path(of: fileName), flags: O_RDWR | O_CLOEXEC)
        defer { close(descriptor) }
        var chunk = [UInt8](repeating: 0, count: 1 << 18)
        var position = offset
        while true {
            let count = pread(descriptor, &chunk, chunk.count, off_t(position))
            if count == 0 { return }
            if count < 0 {
                let code = errno
                guard code == EINTR else { throw SystemError(operation: "read \(path(of: fileName))", code: code) }
                continue
            }
            var written = 0
            while written < count {
                let more = chunk.withUnsafeBytes {
                    pwrite(
                        descriptor, $0.baseAddress?.advanced(by: written), count - written, off_t(position + written))
                }
                if more > 0 {
                    written += more
                } else {
                    let code = more == 0 ? EIO : errno
                    guard code == EINTR else { throw SystemError(operation: "write \(path(of: fileName))", code: code) }
                }
            }
            position += count
        }
    }

    private func syncToDisk(_ fileName: String) throws(SystemError) {
        let descriptor = try cachedOrOpenedDescriptor(of: fileName)
        do throws(SystemError) {
            try callRetryingIfInterrupted(describedAs: "sync \(path(of: fileName))") { calls.sync(descriptor) }
        } catch {
            // After a failed sync, the page cache still holds the unwritten data as if it were on disk. Drop the cache
            // so that the next process reads the disk's actual content. If that fails, recovery rewrites the data.
            _ = posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED)
            throw error
        }
    }

    private func callRetryingIfInterrupted(describedAs operation: @autoclosure () -> String, _ body: () -> Int32)
        throws(SystemError)
    {
        while true {
            if body() == 0 { return }
            let code = errno
            guard code == EINTR else { throw SystemError(operation: operation(), code: code) }
        }
    }

    // MARK: - Descriptors

    private func cachedOrOpenedDescriptor(of fileName: String) throws(SystemError) -> Int32 {
        if let index = openFiles.firstIndex(where: { $0.name == fileName }) {
            let file = openFiles.remove(at: index)
            openFiles.append(file)
            return file.descriptor
        }
        let descriptor = try DurableFile.openDescriptor(at: path(of: fileName), flags: O_WRONLY | O_APPEND | O_CLOEXEC)
        addToDescriptorCache(fileName: fileName, descriptor: descriptor)
        return descriptor
    }

    private func addToDescriptorCache(fileName: String, descriptor: Int32) {
        if openFiles.count == Limits.volumeDescriptors { close(openFiles.removeFirst().descriptor) }
        openFiles.append((fileName, descriptor))
    }

    private func closeCachedDescriptor(of fileName: String) {
        if padded?.name == fileName { padded = nil }
        guard let index = openFiles.firstIndex(where: { $0.name == fileName }) else { return }
        close(openFiles.remove(at: index).descriptor)
    }
}
