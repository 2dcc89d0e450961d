public import ApusEventLoop

/// The directory in which a node stores its persistent state, on disk (`DiskVolume`) or in a simulation.
///
/// Names are plain file names without slashes. Written data is durable only after a `sync` of the file. Creating,
/// renaming or removing a file also requires `syncDirectory`.
public protocol Volume: AnyObject, Sendable {
    // MARK: Blocking operations, for use before the loop runs

    /// Returns the names of all files, in ascending order.
    func list() throws(SystemError) -> [String]

    /// Returns a file's content, or nil if the file does not exist. Throws EFBIG if the file is larger than `limit`
    /// bytes.
    func read(_ name: String, upTo limit: Int) throws(SystemError) -> [UInt8]?

    /// Performs the operations like `perform`, but blocks until they have completed.
    func performBlocking(_ operations: [FileOperation]) throws(SystemError)

    /// Durably replaces or creates a small file. On return, `bytes` are durable. If this method throws, the old content
    /// remains.
    func replaceBlocking(_ name: String, with bytes: [UInt8]) throws(SystemError)

    // MARK: Asynchronous operations, whose completion runs once on the loop after the call returns

    /// Durably replaces or creates a small file. Of the contents submitted while the same file is being written, only
    /// the newest is written next, and all waiting callers are notified together.
    func replace(
        _ name: String, with bytes: [UInt8], completion: @escaping @Sendable (Result<Void, SystemError>) -> Void)

    /// Reads up to `count` bytes at `offset`. The result is shorter at the end of the file, and nil if the file does
    /// not exist. Does not wait for `perform`, so use it only for files that no longer change.
    func load(
        _ name: String, from offset: Int, count: Int,
        completion: @escaping @Sendable (Result<[UInt8]?, SystemError>) -> Void)

    /// Reports the free disk space in bytes, or nil if unknown.
    func freeBytes(completion: @escaping @Sendable (Int?) -> Void)

    /// Performs the operations in order, and stops at the first failure. Concurrent calls are serialized.
    func perform(
        _ operations: [FileOperation], completion: @escaping @Sendable (Result<Void, FileFailure>) -> Void)
}

public enum FileOperation: Hashable, Sendable {
    /// Creates an empty file and reserves `reserving` bytes of disk space, so that writing that much cannot fail with
    /// ENOSPC. The file's length stays 0. Fails with EEXIST if the file exists.
    case create(String, reserving: Int)
    /// Appends bytes to the file.
    case append(String, [UInt8])
    /// Allows the file to be padded with zeros, up to about the given length, which makes syncing appends cheaper.
    /// Readers see the zeros until the file is truncated. Only one file can be padded at a time, and each append to it
    /// must be followed by a sync.
    case pad(String, upTo: Int)
    /// Truncates the file to the given length.
    case truncate(String, to: Int)
    /// Rewrites the file in place from the given offset. After a failed sync, the kernel considers the data written, so
    /// the next process could read it from the page cache although no sync would ever write it to disk.
    case rewrite(String, from: Int)
    /// Makes the file's content durable (fdatasync).
    case sync(String)
    case rename(String, to: String)
    case remove(String)
    /// Makes file creations, renames and removals durable.
    case syncDirectory
}

/// The index and error of the operation at which `perform` stopped. A failed `append` may have written part of its
/// data.
public struct FileFailure: Error, Hashable, Sendable {
    public var index: Int
    public var error: SystemError

    public init(index: Int, error: SystemError) {
        self.index = index
        self.error = error
    }
}
