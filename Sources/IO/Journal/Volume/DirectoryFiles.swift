import ApusEventLoop
import ApusPrimitives
import Glibc

/// The system calls that tests can replace to inject failures. Each returns -1 and sets `errno` on error, as in its man
/// page.
struct SystemCalls: Sendable {
    var write: @Sendable (Int32, UnsafeRawPointer?, Int) -> Int = { Glibc.write($0, $1, $2) }
    var writeAt: @Sendable (Int32, UnsafeRawPointer?, Int, Int) -> Int = { pwrite($0, $1, $2, $3) }
    var ring: @Sendable (EventLoop) -> WriteRing? = { WriteRing(on: $0) }
    var sync: @Sendable (Int32) -> Int32 = { fdatasync($0) }
    var reserve: @Sendable (Int, Int32) -> Int32 = { DurableFile.reserveSpace($0, for: $1) }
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

    func path(_ name: String) -> String { directory + "/" + name }

    // MARK: - Reading

    /// Returns the sorted names of the regular files. Omits the temporary files that reserve space for a file's next
    /// version.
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
            let name = withUnsafeBytes(of: &entry.pointee.d_name) { bytes in
                String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
            }
            var type = Int32(entry.pointee.d_type)
            if type == Int32(DT_UNKNOWN) {
                var status = stat()
                try DurableFile.checkedSystemCall("stat \(path(name))") { lstat(path(name), &status) }
                type = status.st_mode & S_IFMT == S_IFREG ? Int32(DT_REG) : Int32(DT_DIR)
            }
            if type == Int32(DT_REG) { names.append(name) }
        }
    }

    func read(_ name: String, upTo limit: Int) throws(SystemError) -> [UInt8]? {
        let path = path(name)
        return try Self.withFile(path) { descriptor, length throws(SystemError) in
            guard length <= limit else {
                throw SystemError(
                    operation: "read \(path)", code: EFBIG, advice: "the size limit is \(limit) bytes")
            }
            return try Self.read(path, descriptor, from: 0, count: length)
        }
    }

    /// Reads up to `count` bytes at `offset`, or returns nil if the file does not exist. Thread-safe.
    static func read(_ path: String, from offset: Int, count: Int) throws(SystemError) -> [UInt8]? {
        try withFile(path) { descriptor, length throws(SystemError) in
            try read(path, descriptor, from: offset, count: min(count, max(0, length - offset)))
        }
    }

    /// Opens a file for reading and calls `body` with its descriptor and length. Returns nil if the file does not
    /// exist.
    private static func withFile(
        _ path: String, _ body: (_ descriptor: Int32, _ length: Int) throws(SystemError) -> [UInt8]
    ) throws(SystemError) -> [UInt8]? {
        let descriptor: Int32
        do throws(SystemError) { descriptor = try DurableFile.open(path, O_RDONLY | O_CLOEXEC) } catch {
            if error.code == ENOENT { return nil }
            throw error
        }
        defer { close(descriptor) }
        var status = stat()
        try DurableFile.checkedSystemCall("stat \(path)") { fstat(descriptor, &status) }
        return try body(descriptor, Int(status.st_size))
    }

    private static func read(
        _ path: String, _ descriptor: Int32, from offset: Int, count length: Int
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
        case .create(let name, let byteCount): try create(name, reserving: byteCount)
        case .append(let name, let bytes): try append(bytes, to: name)
        case .pad(let name, let limit):
            if padded == nil { padded = PaddedFile(name, at: path(name), upTo: limit, calls: calls) }
        case .truncate(let name, let length): try truncate(name, to: length)
        case .rewrite(let name, let offset): try rewrite(name, from: offset)
        case .sync(let name): try sync(name)
        case .rename(let name, let new):
            closeCachedDescriptor(name)
            closeCachedDescriptor(new)
            try retryingSystemCall("rename \(path(name)) to \(path(new))") { Glibc.rename(path(name), path(new)) }
        case .remove(let name):
            closeCachedDescriptor(name)
            try retryingSystemCall("remove \(path(name))") { unlink(path(name)) }
        case .syncDirectory: try DurableFile.sync(directory: directory)
        }
    }

    private func create(_ name: String, reserving byteCount: Int) throws(SystemError) {
        closeCachedDescriptor(name)
        let descriptor = try DurableFile.open(path(name), O_WRONLY | O_APPEND | O_CREAT | O_EXCL | O_CLOEXEC)
        do throws(SystemError) {
            if byteCount > 0 { try reserveSpace(byteCount, for: descriptor, name) }
        } catch {
            close(descriptor)
            unlink(path(name))
            throw error
        }
        cacheDescriptor(name, descriptor)
    }

    /// Reserves disk space for a file, unless the free space is clearly insufficient. A failing attempt temporarily
    /// takes all free space, so concurrent writes of small files, such as this node's view, would find the disk full.
    private func reserveSpace(_ byteCount: Int, for descriptor: Int32, _ name: String) throws(SystemError) {
        try checkFreeSpace(byteCount, on: descriptor, for: path(name))
        do throws(SystemError) {
            try retryingSystemCall("reserve \(byteCount) bytes for \(path(name))") {
                calls.reserve(byteCount, descriptor)
            }
        } catch {
            // File systems and seccomp filters report an unsupported `fallocate` with any of these codes.
            guard [EOPNOTSUPP, ENOSYS, EINVAL, EPERM].contains(error.code) else { throw error }
        }
    }

    private func checkFreeSpace(_ byteCount: Int, on descriptor: Int32, for path: String) throws(SystemError) {
        let margin = min(Limits.volumeMarginBytes, byteCount / 16)
        guard let available = calls.freeBytes(descriptor), available < byteCount + margin else { return }
        throw SystemError(
            operation: "reserve \(byteCount) bytes for \(path)", code: ENOSPC,
            advice: "only \(available) bytes are free")
    }

    /// Throws if the disk currently has no space for a file of `byteCount` bytes.
    func checkFreeSpace(_ byteCount: Int) throws(SystemError) {
        try withDirectoryDescriptor { descriptor throws(SystemError) in
            try checkFreeSpace(byteCount, on: descriptor, for: directory)
        }
    }

    /// Returns the free disk space in bytes, or nil if unknown. Thread-safe.
    func freeBytes() throws(SystemError) -> Int? { try withDirectoryDescriptor { calls.freeBytes($0) } }

    private func withDirectoryDescriptor<Value>(_ body: (Int32) throws(SystemError) -> Value) throws(SystemError)
        -> Value
    {
        let descriptor = try DurableFile.open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(descriptor) }
        return try body(descriptor)
    }

    private func append(_ bytes: [UInt8], to name: String) throws(SystemError) {
        if let padded, padded.name == name { return try padded.append(bytes) }
        let descriptor = try descriptor(of: name)
        var position = 0
        while position < bytes.count {
            let count = bytes.withUnsafeBytes {
                calls.write(descriptor, $0.baseAddress?.advanced(by: position), $0.count - position)
            }
            if count > 0 {
                position += count
            } else if count == 0 {
                // A zero-length write has never been observed on a file, but must not count as progress.
                throw SystemError(operation: "write \(path(name))", code: EIO, advice: "nothing was written")
            } else {
                let code = errno
                if code != EINTR { throw SystemError(operation: "write \(path(name))", code: code) }
            }
        }
    }

    /// Truncates a file. Truncation also frees the space reserved past the end of the file, so that space is reserved
    /// again: task outcomes need it when the disk is full.
    private func truncate(_ name: String, to length: Int) throws(SystemError) {
        if padded?.name == name { padded = nil }
        let descriptor = try descriptor(of: name)
        var before = stat()
        try retryingSystemCall("stat \(path(name))") { fstat(descriptor, &before) }
        try retryingSystemCall("truncate \(path(name))") { ftruncate(descriptor, off_t(length)) }
        let byteCount = Int(before.st_blocks) * 512
        // Dropped: the journal does not rely on reserved space in a truncated file.
        if byteCount > Int(before.st_size) + Limits.paddingBytes { _ = calls.reserve(byteCount, descriptor) }
    }

    /// Rewrites a file in place from `offset` on. Opens a separate descriptor, because the cached ones always append.
    private func rewrite(_ name: String, from offset: Int) throws(SystemError) {
        let descriptor = try DurableFile.open(path(name), O_RDWR | O_CLOEXEC)
        defer { close(descriptor) }
        var chunk = [UInt8](repeating: 0, count: 1 << 18)
        var position = offset
        while true {
            let count = pread(descriptor, &chunk, chunk.count, off_t(position))
            if count == 0 { return }
            if count < 0 {
                let code = errno
                guard code == EINTR else { throw SystemError(operation: "read \(path(name))", code: code) }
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
                    guard code == EINTR else { throw SystemError(operation: "write \(path(name))", code: code) }
                }
            }
            position += count
        }
    }

    private func sync(_ name: String) throws(SystemError) {
        let descriptor = try descriptor(of: name)
        do throws(SystemError) {
            try retryingSystemCall("sync \(path(name))") { calls.sync(descriptor) }
        } catch {
            // After a failed sync, the page cache still holds the unwritten data as if it were on disk. Drop the cache
            // so that the next process reads the disk's actual content. If that fails, recovery rewrites the data.
            _ = posix_fadvise(descriptor, 0, 0, POSIX_FADV_DONTNEED)
            throw error
        }
    }

    private func retryingSystemCall(_ operation: @autoclosure () -> String, _ body: () -> Int32) throws(SystemError) {
        while true {
            if body() == 0 { return }
            let code = errno
            guard code == EINTR else { throw SystemError(operation: operation(), code: code) }
        }
    }

    // MARK: - Descriptors

    private func descriptor(of name: String) throws(SystemError) -> Int32 {
        if let index = openFiles.firstIndex(where: { $0.name == name }) {
            let file = openFiles.remove(at: index)
            openFiles.append(file)
            return file.descriptor
        }
        let descriptor = try DurableFile.open(path(name), O_WRONLY | O_APPEND | O_CLOEXEC)
        cacheDescriptor(name, descriptor)
        return descriptor
    }

    private func cacheDescriptor(_ name: String, _ descriptor: Int32) {
        if openFiles.count == Limits.volumeDescriptors { close(openFiles.removeFirst().descriptor) }
        openFiles.append((name, descriptor))
    }

    private func closeCachedDescriptor(_ name: String) {
        if padded?.name == name { padded = nil }
        guard let index = openFiles.firstIndex(where: { $0.name == name }) else { return }
        close(openFiles.remove(at: index).descriptor)
    }
}
