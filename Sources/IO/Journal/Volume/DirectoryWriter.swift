import ApusEventLoop
import ApusPrimitives
import Glibc

/// Performs each `FileOperation` on the files of one directory. Every operation blocks.
///
/// Keeps up to `Limits.volumeDescriptors` files open. Since Linux 4.13, a writeback error is reported to the next sync
/// of the file, even through another descriptor, so closing a descriptor in between cannot hide an error.
final class DirectoryWriter {
    private let files: DirectoryFiles
    /// The cached descriptors, with the most recently used last.
    private var openFiles: [(name: String, descriptor: Int32)] = []
    private(set) var padded: PaddedFile?

    init(_ files: DirectoryFiles) { self.files = files }

    deinit { for file in openFiles { close(file.descriptor) } }

    private var calls: SystemCalls { files.calls }
    private func path(of fileName: String) -> String { files.path(of: fileName) }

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
        case .link(let fileName, let new):
            try callRetryingIfInterrupted(describedAs: "link \(path(of: fileName)) to \(path(of: new))") {
                Glibc.link(path(of: fileName), path(of: new))
            }
        case .remove(let fileName):
            closeCachedDescriptor(of: fileName)
            try callRetryingIfInterrupted(describedAs: "remove \(path(of: fileName))") { unlink(path(of: fileName)) }
        case .unlink(let fileName, let range): try remove(fileName, freeing: range)
        case .syncDirectory: try DurableFile.sync(directory: files.directory)
        }
    }

    /// Removes the name first, so that a crash does not leave a name for the erased range.
    private func remove(_ fileName: String, freeing range: Range<Int>) throws(SystemError) {
        let descriptor = open(path(of: fileName), O_WRONLY | O_CLOEXEC)
        defer { if descriptor >= 0 { close(descriptor) } }
        try perform(.remove(fileName))
        var status = stat()
        guard descriptor >= 0, fstat(descriptor, &status) == 0, status.st_nlink > 0 else { return }
        // Dropped: the failure on a file system without holes, which frees the range with the file's last name.
        _ = DurableFile.punchHole(at: range, in: descriptor)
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
        try files.requireFreeSpace(byteCount, on: descriptor, for: path(of: fileName))
        do throws(SystemError) {
            try callRetryingIfInterrupted(describedAs: "reserve \(byteCount) bytes for \(path(of: fileName))") {
                calls.reserve(byteCount, descriptor)
            }
        } catch {
            // File systems and seccomp filters report an unsupported `fallocate` with any of these codes.
            guard [EOPNOTSUPP, ENOSYS, EINVAL, EPERM].contains(error.code) else { throw error }
        }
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
