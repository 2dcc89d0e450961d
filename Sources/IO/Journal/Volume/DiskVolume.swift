public import ApusEventLoop
import ApusPrimitives
import Glibc

/// A `Volume` backed by an existing directory on disk.
///
/// Asynchronous operations run on libuv's thread pool or through a `WriteRing`, and calls to `perform` are serialized.
/// A few files that were recently appended to, truncated or synced are kept open. `replace` does not wait for
/// `perform`, because the two operate on different files.
///
/// On file systems that cannot reserve space, `create` succeeds without a reservation, so a later append may fail with
/// ENOSPC.
///
/// `@unchecked`: `pendingCalls` and `isBusy` are accessed only on the loop. `files` is accessed before the loop runs,
/// and afterwards by one job at a time, which libuv passes between threads.
public final class DiskVolume: Volume, @unchecked Sendable {
    public let directory: String

    private typealias Completion = @Sendable (Result<Void, FileFailure>) -> Void

    private let loop: EventLoop?
    private let store: FileStore?
    private let files: DirectoryFiles
    private var pendingCalls: [(operations: [FileOperation], completion: Completion)] = []
    private var isBusy = false
    private lazy var ring = loop.flatMap(files.calls.ring)

    /// Creates a volume for an existing directory.
    ///
    /// - Parameters:
    ///   - directory: The directory that contains the files.
    ///   - loop: The event loop on which the asynchronous methods are called. If nil, those methods trap.
    ///   - usesIOUring: If false, all writes use the thread pool, and no io_uring system call is made.
    public convenience init(_ directory: String, on loop: EventLoop? = nil, usesIOUring: Bool = true) {
        var calls = SystemCalls()
        if !usesIOUring { calls.ring = { _ in nil } }
        self.init(directory, on: loop, calls: calls)
    }

    init(_ directory: String, on loop: EventLoop?, calls: SystemCalls) {
        self.directory = directory
        self.loop = loop
        store = loop.map { FileStore(on: $0) }
        files = DirectoryFiles(directory, calls: calls)
    }

    // MARK: - Blocking

    /// Throws if the disk currently has no space for a file of `byteCount` bytes.
    public func requireFreeSpace(_ byteCount: Int) throws(SystemError) { try files.requireFreeSpace(byteCount) }

    public func listFileNames() throws(SystemError) -> [String] { try files.listFileNames() }

    public func read(_ fileName: String, upTo maxBytes: Int) throws(SystemError) -> [UInt8]? {
        try files.read(fileName, upTo: maxBytes)
    }

    public func performBlocking(_ operations: [FileOperation]) throws(SystemError) {
        precondition(!isBusy, "Use `perform` once the event loop is running.")
        for operation in operations { try files.perform(operation) }
    }

    public func replaceBlocking(_ fileName: String, with bytes: [UInt8]) throws(SystemError) {
        try DurableFile.replaceFile(at: files.path(of: fileName), with: bytes, reservesSpace: true)
    }

    // MARK: - On the loop

    public func replace(
        _ fileName: String, with bytes: [UInt8], completion: @escaping @Sendable (Result<Void, SystemError>) -> Void
    ) {
        guard let store else { preconditionFailure("This volume was created without an event loop.") }
        store.replaceFile(files.path(of: fileName), with: bytes, completion: completion)
    }

    public func readRange(
        of fileName: String, from offset: Int, count: Int,
        completion: @escaping @Sendable (Result<[UInt8]?, SystemError>) -> Void
    ) {
        guard let loop else { preconditionFailure("This volume was created without an event loop.") }
        let path = files.path(of: fileName)
        // Scrubbing must see what is on the disk, and a payload is rarely read twice. Only results use the page cache.
        loop.offload {
            Result { () throws(SystemError) in
                try DirectoryFiles.read(path, from: offset, count: count, bypassesCache: !fileName.hasPrefix("result-"))
            }
        } completion: {
            completion($0)
        }
    }

    public func fetchFreeBytes(completion: @escaping @Sendable (Int?) -> Void) {
        guard let loop else { preconditionFailure("This volume was created without an event loop.") }
        loop.offload { [files] in
            Result { () throws(SystemError) in try files.freeBytes() }
        } completion: {
            completion((try? $0.get()) ?? nil)  // Dropped: the I/O error; nil reports the free space as unknown.
        }
    }

    public func perform(
        _ operations: [FileOperation], completion: @escaping @Sendable (Result<Void, FileFailure>) -> Void
    ) {
        guard isBusy else { return startOperations(operations, completion) }
        guard pendingCalls.count < Limits.volumeCalls else {
            let error = SystemError(operation: "write to \(directory)", code: EBUSY)
            loop?.execute { completion(.failure(FileFailure(index: 0, error: error))) }
            return
        }
        pendingCalls.append((operations, completion))
    }

    private func startOperations(_ operations: [FileOperation], _ completion: @escaping Completion) {
        guard let loop else { preconditionFailure("This volume was created without an event loop.") }
        isBusy = true
        if tryStartIOUringWrite(operations, completion) { return }
        // The closure returns a failed file operation as a `FileFailure` inside `.success`. A `.failure` from `offload`
        // therefore always means that the closure never ran.
        loop.offload { [files] () -> Result<FileFailure?, SystemError> in
            for (index, operation) in operations.enumerated() {
                do throws(SystemError) { try files.perform(operation) } catch {
                    return .success(FileFailure(index: index, error: error))
                }
            }
            return .success(nil)
        } completion: { [self] result in
            switch result {
            case .success(let failure): finishOperationsAndStartNext(failure: failure, completion)
            case .failure(let error):
                finishOperationsAndStartNext(failure: FileFailure(index: 0, error: error), completion)
            }
        }
    }

    /// Tries to start `operations` as a single durable io_uring write. This works only for an append to the zero-padded
    /// file followed by a sync of that file. Returns false for any other operations, or if the write could not be
    /// started.
    private func tryStartIOUringWrite(_ operations: [FileOperation], _ completion: @escaping Completion) -> Bool {
        guard let file = files.padded, operations.count == 2, case .append(file.name, let bytes) = operations[0],
            case .sync(file.name) = operations[1], let ring
        else { return false }
        return file.tryStartAppending(bytes, using: ring) { [self] error in
            finishOperationsAndStartNext(failure: error.map { FileFailure(index: 0, error: $0) }, completion)
        }
    }

    private func finishOperationsAndStartNext(failure: FileFailure?, _ completion: Completion) {
        isBusy = false
        if !pendingCalls.isEmpty {
            let next = pendingCalls.removeFirst()
            startOperations(next.operations, next.completion)
        }
        completion(failure.map { .failure($0) } ?? .success(()))
    }
}
