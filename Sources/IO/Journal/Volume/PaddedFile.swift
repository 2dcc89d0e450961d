import ApusEventLoop
import ApusPrimitives
import Glibc

/// The end of a file that has zeros behind it, written past the page cache. See `FileOperation.pad`.
///
/// An append within the zeros changes neither the file's length nor its extents, so its sync waits for no journal of the file system.
/// The append that passes their end brings `Limits.paddingBytes` of new ones along: nothing is filled beforehand.
///
/// Writes are whole blocks. The last one is written again with each append, as the page cache would do it.
///
/// Only the last journal segment is padded, and only until its node stops gracefully. The padding needs no new format,
/// because older releases truncate it as an incomplete write.
///
/// `@unchecked`: not thread-safe; `DiskVolume` uses it from one thread after the other.
final class PaddedFile: @unchecked Sendable {
    private static let blockBytes = 4096
    /// ext4, XFS, and what containers have above one of them. Others write each block to a new place, or to another machine.
    private static let supportedFileSystems: [UInt64?] = [0xEF53, 0x5846_5342, 0x794C_7630]

    let name: String
    private let path: String
    private let calls: SystemCalls
    private let descriptor: Int32
    /// Zeros go no further: the room beyond is not reserved.
    private let limit: Int
    /// Of what was appended.
    private var end = 0
    /// Of the zeros.
    private var length = 0
    /// Begins with what the last block holds.
    private let buffer = UnsafeMutableRawBufferPointer.allocate(byteCount: Limits.paddingBytes, alignment: blockBytes)

    /// Nil: the file system would gain nothing, or refuses. Blocks.
    init?(_ name: String, at path: String, upTo limit: Int, calls: SystemCalls) {
        (self.name, self.path, self.limit, self.calls) = (name, path, limit, calls)
        descriptor = open(path, O_RDWR | O_CLOEXEC | WriteRing.directFlag)
        guard descriptor >= 0, Self.supportedFileSystems.contains(NetworkFileSystem.magicNumber(of: path)) else {
            return nil
        }
        end = lseek(descriptor, 0, SEEK_END)
        length = end
        // The read fails, too, where the disk's blocks are larger than ours.
        guard end > 0,
            pread(descriptor, buffer.baseAddress, Self.blockBytes, (end - 1) / Self.blockBytes * Self.blockBytes)
                >= max(1, lastBlockBytes)
        else { return nil }
    }

    deinit {
        if descriptor >= 0 { close(descriptor) }
        buffer.deallocate()
    }

    /// Bytes of the last block.
    private var lastBlockBytes: Int { end % Self.blockBytes }
    private var lastBlockOffset: Int { end - lastBlockBytes }

    /// Blocks. It is durable after a sync of the file.
    func append(_ bytes: [UInt8]) throws(SystemError) {
        // Zeros ahead of large appends would only double what is written.
        let addsPadding = !fitsInPadding(bytes) && bytes.count <= Limits.paddingBytes / 8
        var remaining = bytes[...]
        while !remaining.isEmpty {
            let part = remaining.prefix(buffer.count - lastBlockBytes)
            let blocks = stageBlocks(part, atLeast: addsPadding ? min(buffer.count, limit - lastBlockOffset) : 0)
            var written = 0
            while written < blocks.count {
                let count = calls.writeAt(
                    descriptor, blocks.baseAddress?.advanced(by: written), blocks.count - written,
                    lastBlockOffset + written)
                guard count > 0 || count < 0 && errno == EINTR else { throw writeError(count < 0 ? errno : EIO) }
                written += max(0, count)
            }
            length = max(length, lastBlockOffset + written)
            advanceEnd(by: part.count)
            remaining = remaining.dropFirst(part.count)
        }
    }

    /// Appends durably, if that needs no new zeros. On the loop.
    ///
    /// - Returns: false if it has not begun.
    func append(_ bytes: [UInt8], by ring: WriteRing, completion: @escaping (SystemError?) -> Void) -> Bool {
        guard fitsInPadding(bytes) else { return false }
        let blocks = stageBlocks(bytes[...], atLeast: 0)
        return ring.write(blocks, to: descriptor, at: lastBlockOffset) { [self, count = bytes.count] result in
            guard result == blocks.count else { return completion(writeError(result < 0 ? Int32(-result) : EIO)) }
            advanceEnd(by: count)
            completion(nil)
        }
    }

    /// Zeros are never more than the buffer holds.
    private func fitsInPadding(_ bytes: [UInt8]) -> Bool { end + bytes.count <= length }

    /// - Returns: whole blocks, from the last one on.
    private func stageBlocks(_ bytes: ArraySlice<UInt8>, atLeast least: Int) -> UnsafeRawBufferPointer {
        let used = lastBlockBytes + bytes.count
        let count = (max(used, least) + Self.blockBytes - 1) / Self.blockBytes * Self.blockBytes
        bytes.withUnsafeBytes {
            UnsafeMutableRawBufferPointer(rebasing: buffer[lastBlockBytes..<used]).copyMemory(from: $0)
        }
        if let start = buffer.baseAddress { memset(start + used, 0, count - used) }
        return UnsafeRawBufferPointer(rebasing: buffer[..<count])
    }

    private func advanceEnd(by count: Int) {
        let used = lastBlockBytes + count
        end += count
        if used > lastBlockBytes {
            buffer.copyMemory(from: UnsafeRawBufferPointer(rebasing: buffer[used - lastBlockBytes..<used]))
        }
    }

    private func writeError(_ code: Int32) -> SystemError { SystemError(operation: "write \(path)", code: code) }
}
