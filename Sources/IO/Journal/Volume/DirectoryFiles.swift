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

/// Lists and reads the files of one directory, and measures its free space. Every operation blocks.
struct DirectoryFiles: Sendable {
    let directory: String
    let calls: SystemCalls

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
                return names.filter { !$0.hasSuffix(DurableFile.temporarySuffix) }.indexSorted()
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

    /// Reads up to `count` bytes at `offset`, or returns nil if the file does not exist.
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

    // MARK: - Free space

    func requireFreeSpace(_ byteCount: Int, on descriptor: Int32, for path: String) throws(SystemError) {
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

    /// Returns the free disk space in bytes, or nil if unknown.
    func freeBytes() throws(SystemError) -> Int? { try withDirectoryDescriptor { calls.freeBytes($0) } }

    private func withDirectoryDescriptor<Value>(_ body: (Int32) throws(SystemError) -> Value) throws(SystemError)
        -> Value
    {
        let descriptor = try DurableFile.openDescriptor(at: directory, flags: O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        defer { close(descriptor) }
        return try body(descriptor)
    }
}
