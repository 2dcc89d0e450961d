public import ApusEventLoop
import ApusPrimitives
import Glibc
import Synchronization

/// A `Volume` backed by an existing directory on disk.
///
/// Asynchronous operations run on libuv's thread pool or through a `WriteRing`, and calls to `perform` are serialized.
/// A few files that were recently appended to, truncated or synced are kept open. `replace` does not wait for
/// `perform`, because the two operate on different files.
///
/// On file systems that cannot reserve space, `create` succeeds without a reservation, so a later append may fail with
/// ENOSPC.
public final class DiskVolume: Volume {
    private final class LoopState {
        let loop: EventLoop
        private let openRing: (EventLoop) -> WriteRing?
        lazy var store = FileStore(on: loop)
        lazy var ring = openRing(loop)
        /// The unfinished calls to `perform`. The first is running, and at most `Limits.volumeCalls` are waiting.
        var pendingCalls: [(operations: [FileOperation], completion: (Result<Void, FileFailure>) -> Void)] = []

        init(on loop: EventLoop, calls: SystemCalls) { (self.loop, openRing) = (loop, calls.ring) }
    }

    private let files: DirectoryFiles
    /// A pool thread holds this lock while it waits for the disk. The loop takes it only between two pool jobs, so a
    /// stalled disk never blocks the loop.
    private let writer: Mutex<DirectoryWriter>
    /// Whether a call to `perform` is running. Atomic, because `performBlocking` checks it off the loop.
    private let isBusy = Atomic(false)
    private let loopState: LoopBound<LoopState>?

    public var directory: String { files.directory }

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
        files = DirectoryFiles(directory: directory, calls: calls)
        writer = Mutex(DirectoryWriter(files))
        loopState = loop.map { LoopBound(sending: LoopState(on: $0, calls: calls), to: $0) }
    }

    // MARK: - Blocking

    /// Throws if the disk currently has no space for a file of `byteCount` bytes.
    public func requireFreeSpace(_ byteCount: Int) throws(SystemError) { try files.requireFreeSpace(byteCount) }

    public func listFileNames() throws(SystemError) -> [String] { try files.listFileNames() }

    public func read(_ fileName: String, upTo maxBytes: Int) throws(SystemError) -> [UInt8]? {
        try files.read(fileName, upTo: maxBytes)
    }

    public func performBlocking(_ operations: [FileOperation]) throws(SystemError) {
        precondition(!isBusy.load(ordering: .relaxed), "Use `perform` once the event loop is running.")
        if let failure = performUntilFailure(operations) { throw failure.error }
    }

    private func performUntilFailure(_ operations: [FileOperation]) -> FileFailure? {
        writer.withLock { writer in
            for (index, operation) in operations.enumerated() {
                do throws(SystemError) { try writer.perform(operation) } catch {
                    return FileFailure(index: index, error: error)
                }
            }
            return nil
        }
    }

    public func replaceBlocking(_ fileName: String, with bytes: [UInt8]) throws(SystemError) {
        try DurableFile.replaceFile(at: files.path(of: fileName), with: bytes)
    }

    // MARK: - On the loop

    private var state: LoopState {
        guard let loopState else { preconditionFailure("This volume was created without an event loop.") }
        return loopState.value
    }

    public func replace(
        _ fileName: String, with bytes: [UInt8], completion: @escaping (Result<Void, SystemError>) -> Void
    ) {
        state.store.replaceFile(files.path(of: fileName), with: bytes, completion: completion)
    }

    public func readRange(
        of fileName: String, from offset: Int, count: Int,
        completion: @escaping (Result<[UInt8]?, SystemError>) -> Void
    ) {
        let path = files.path(of: fileName)
        // Scrubbing must see what is on the disk, and a payload is rarely read twice. Only results use the page cache.
        state.loop.offload {
            Result { () throws(SystemError) in
                try DirectoryFiles.read(path, from: offset, count: count, bypassesCache: !fileName.hasPrefix("result-"))
            }
        } completion: {
            completion($0)
        }
    }

    public func fetchFreeBytes(completion: @escaping (Int?) -> Void) {
        state.loop.offload { [files] in
            Result { () throws(SystemError) in try files.freeBytes() }
        } completion: {
            completion((try? $0.get()) ?? nil)  // Dropped: the I/O error; nil reports the free space as unknown.
        }
    }

    public func perform(
        _ operations: [FileOperation], completion: @escaping (Result<Void, FileFailure>) -> Void
    ) {
        let state = state
        guard state.pendingCalls.count <= Limits.volumeCalls else {
            let error = SystemError(operation: "write to \(directory)", code: EBUSY)
            return state.loop.executeLater { completion(.failure(FileFailure(index: 0, error: error))) }
        }
        state.pendingCalls.append((operations, completion))
        if state.pendingCalls.count == 1 { startOperations(operations) }
    }

    private func startOperations(_ operations: [FileOperation]) {
        isBusy.store(true, ordering: .relaxed)
        if tryStartIOUringWrite(operations) { return }
        // The closure returns a failed file operation as a `FileFailure` inside `.success`. A `.failure` from `offload`
        // therefore always means that the closure never ran.
        state.loop.offload { [self] in
            .success(performUntilFailure(operations))
        } completion: { [self] result in
            switch result {
            case .success(let failure): finishOperationsAndStartNext(failure: failure)
            case .failure(let error): finishOperationsAndStartNext(failure: FileFailure(index: 0, error: error))
            }
        }
    }

    /// Tries to start `operations` as a single durable io_uring write. This works only for an append to the zero-padded
    /// file followed by a sync of that file. Returns false for any other operations, or if the write could not be
    /// started.
    private func tryStartIOUringWrite(_ operations: [FileOperation]) -> Bool {
        guard operations.count == 2, case .append(let name, let bytes) = operations[0], case .sync(name) = operations[1]
        else { return false }
        return writer.withLock {
            guard let file = $0.padded, file.name == name, let ring = state.ring else { return false }
            return file.tryStartAppending(bytes, using: ring) { [self, count = bytes.count] error in
                if error == nil { writer.withLock { $0.padded?.advanceEndOffset(by: count) } }
                finishOperationsAndStartNext(failure: error.map { FileFailure(index: 0, error: $0) })
            }
        }
    }

    private func finishOperationsAndStartNext(failure: FileFailure?) {
        isBusy.store(false, ordering: .relaxed)
        let completion = state.pendingCalls.removeFirst().completion
        if let next = state.pendingCalls.first { startOperations(next.operations) }
        completion(failure.map { .failure($0) } ?? .success(()))
    }
}
