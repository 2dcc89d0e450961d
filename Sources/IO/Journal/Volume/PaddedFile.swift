import ApusEventLoop
import ApusPrimitives
import Glibc

/// Appends to a zero-padded file with direct I/O, bypassing the page cache. See `FileOperation.pad`.
///
/// An append within the padding changes neither the file's length nor its extents, so its sync does not wait for the
/// file system's journal. An append that passes the end of the padding also writes `Limits.paddingBytes` of new
/// padding. Nothing is filled in advance.
///
/// Writes consist of whole blocks. Each append rewrites the last block, as the page cache would.
///
/// Only the last journal segment is padded, and only until its node stops gracefully. The padding needs no new format,
/// because older releases truncate it as an incomplete write.
final class PaddedFile {
    private static let blockBytes = 4096
    /// The magic numbers of ext4, XFS and overlayfs. Padding does not help on copy-on-write or network file systems.
    private static let supportedFileSystems: [UInt64?] = [0xEF53, 0x5846_5342, 0x794C_7630]

    let name: String
    private let path: String
    private let calls: SystemCalls
    private let descriptor: Int32
    /// The file offset beyond which no padding is written, because no disk space is reserved there.
    private let limit: Int
    /// The end offset of the appended data.
    private var end = 0
    /// The length of the file, including padding.
    private var length = 0
    /// The block-aligned write buffer. It starts with the content of the file's last, partial block.
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Limits.paddingBytes, alignment: blockBytes)

    /// Opens the file for direct I/O. Blocks. Returns nil if the file system does not support direct I/O or would not
    /// benefit from padding.
    init?(_ name: String, at path: String, upTo limit: Int, calls: SystemCalls) {
        (self.name, self.path, self.limit, self.calls) = (name, path, limit, calls)
        descriptor = open(path, O_RDWR | O_CLOEXEC | WriteRing.directFlag)
        guard descriptor >= 0,
            Self.supportedFileSystems.contains(NetworkFileSystem.fileSystemMagicNumber(forDirectory: path))
        else {
            return nil
        }
        end = lseek(descriptor, 0, SEEK_END)
        length = end
        // Read the last block into the buffer. The read also serves as a check: it fails if the disk's block size is
        // larger than `blockBytes`.
        guard end > 0,
            pread(descriptor, buffer.baseAddress, Self.blockBytes, (end - 1) / Self.blockBytes * Self.blockBytes)
                >= max(1, lastBlockBytes)
        else { return nil }
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
        buffer.deallocate()
    }

    /// The number of data bytes in the last, partial block.
    private var lastBlockBytes: Int { end % Self.blockBytes }
    private var lastBlockOffset: Int { end - lastBlockBytes }

    /// Appends bytes, blocking the calling thread. The data is durable only after the file is synced.
    func append(_ bytes: [UInt8]) throws(SystemError) {
        // Large appends get no new padding, because padding would double the amount of data written.
        let addsPadding = !fitsInPadding(bytes) && bytes.count <= Limits.paddingBytes / 8
        var remaining = bytes[...]
        while !remaining.isEmpty {
            let part = remaining.prefix(buffer.count - lastBlockBytes)
            let blocks = copyIntoPaddedBlocks(
                part, atLeast: addsPadding ? min(buffer.count, limit - lastBlockOffset) : 0)
            var written = 0
            while written < blocks.count {
                let count = calls.writeAt(
                    descriptor, blocks.baseAddress?.advanced(by: written), blocks.count - written,
                    lastBlockOffset + written)
                guard count > 0 || count < 0 && errno == EINTR else {
                    throw SystemError(operation: "write \(path)", code: count < 0 ? errno : EIO)
                }
                written += max(0, count)
            }
            length = max(length, lastBlockOffset + written)
            advanceEndOffset(by: part.count)
            remaining = remaining.dropFirst(part.count)
        }
    }

    /// Starts a durable append through io_uring, if the bytes fit into the existing padding. Must be called on the
    /// event loop.
    ///
    /// - Parameter completion: Receives the error, or nil after a successful write, in which case it must call
    ///   `advanceEndOffset`. It must keep this file alive, because the kernel reads from its buffer.
    /// - Returns: False if the write was not started.
    func tryStartAppending(
        _ bytes: [UInt8], using ring: WriteRing, completion: @escaping @Sendable (SystemError?) -> Void
    ) -> Bool {
        guard fitsInPadding(bytes) else { return false }
        let blocks = copyIntoPaddedBlocks(bytes[...], atLeast: 0)
        return ring.tryStartWrite(blocks, to: descriptor, at: lastBlockOffset) { [path] result in
            guard result != blocks.count else { return completion(nil) }
            completion(SystemError(operation: "write \(path)", code: result < 0 ? Int32(-result) : EIO))
        }
    }

    /// Returns whether `bytes` fit into the existing padding, which is never larger than the buffer.
    private func fitsInPadding(_ bytes: [UInt8]) -> Bool { end + bytes.count <= length }

    /// Copies `bytes` into the buffer and returns whole, zero-padded blocks, starting with the file's last block.
    private func copyIntoPaddedBlocks(_ bytes: ArraySlice<UInt8>, atLeast minimumByteCount: Int)
        -> UnsafeRawBufferPointer
    {
        let used = lastBlockBytes + bytes.count
        let count = (max(used, minimumByteCount) + Self.blockBytes - 1) / Self.blockBytes * Self.blockBytes
        bytes.withUnsafeBytes {
            UnsafeMutableRawBufferPointer(rebasing: buffer[lastBlockBytes..<used]).copyMemory(from: $0)
        }
        if let start = buffer.baseAddress { memset(start + used, 0, count - used) }
        return UnsafeRawBufferPointer(rebasing: buffer[..<count])
    }

    func advanceEndOffset(by count: Int) {
        let used = lastBlockBytes + count
        end += count
        if used > lastBlockBytes {
            buffer.copyMemory(from: UnsafeRawBufferPointer(rebasing: buffer[used - lastBlockBytes..<used]))
        }
    }
}
