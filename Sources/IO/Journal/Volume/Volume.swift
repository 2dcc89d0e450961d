public import ApusEventLoop

/// The directory in which a node stores its persistent state, on disk (`DiskVolume`) or in a simulation.
///
/// Names are plain file names without slashes. Written data is durable only after a `sync` of the file. Creating,
/// renaming or removing a file also requires `syncDirectory`.
public protocol Volume: AnyObject, Sendable {
    // MARK: Blocking operations, for use before the loop runs

    /// Returns the names of all files, in ascending order.
    func listFileNames() throws(SystemError) -> [String]

    /// Returns a file's content, or nil if the file does not exist. Throws EFBIG if the file is larger than `maxBytes`.
    func read(_ fileName: String, upTo maxBytes: Int) throws(SystemError) -> [UInt8]?

    /// Performs the operations like `perform`, but blocks until they have completed.
    func performBlocking(_ operations: [FileOperation]) throws(SystemError)

    /// Durably replaces or creates a small file. On return, `bytes` are durable. If this method throws, the old content
    /// remains.
    func replaceBlocking(_ fileName: String, with bytes: [UInt8]) throws(SystemError)

    /// Durably moves files, in order, into a new subdirectory whose name starts with `name`. Returns that subdirectory.
    func moveFiles(_ fileNames: [String], toNewSubdirectory name: String) throws(SystemError) -> String

    // MARK: Asynchronous operations, which are called on the loop and complete there once, after the call returns

    /// Durably replaces or creates a small file. If several calls arrive while the file is being written, only the
    /// newest content is written next, and all of those calls complete together.
    func replace(
        _ fileName: String, with bytes: [UInt8], completion: @escaping (Result<Void, SystemError>) -> Void)

    /// Reads up to `count` bytes at `offset`. The result is shorter at the end of the file, and nil if the file does
    /// not exist. The read is not ordered with pending writes, so use it only for data that no longer changes.
    func readRange(
        of fileName: String, from offset: Int, count: Int,
        completion: @escaping (Result<[UInt8]?, SystemError>) -> Void)

    /// Reports the free disk space in bytes, or nil if unknown.
    func fetchFreeBytes(completion: @escaping (Int?) -> Void)

    /// Performs the operations in order, and stops at the first failure. Concurrent calls are serialized.
    func perform(
        _ operations: [FileOperation], completion: @escaping (Result<Void, FileFailure>) -> Void)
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
    /// Rewrites the file's existing bytes from the given offset, so that the next sync writes them to disk. This is
    /// needed after a failed sync, because the kernel then keeps the data in the page cache but never tries to write it
    /// again.
    case rewrite(String, from: Int)
    /// Makes the file's content durable (fdatasync).
    case sync(String)
    case rename(String, to: String)
    /// Gives the file a further name (a hard link). Fails with EEXIST if that name exists.
    case link(String, as: String)
    case remove(String)
    /// Removes a name like `remove`. If the file has other names, also erases the range and frees its disk space.
    case unlink(String, freeing: Range<Int>)
    /// Makes file creations, links, renames and removals durable.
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
