public import ApusEventLoop
import ApusPrimitives
import Glibc

/// A volume on a real folder, which has to exist.
///
/// Asynchronous operations run on libuv's pool, or by a `WriteRing`, one call of `perform` after the other. Files that are appended to, cut
/// or synced are kept open, a few at a time. `replace` does not wait for `perform`, since they concern different files.
///
/// On file systems that cannot reserve room `create` goes on without: then an append may fail for lack of
/// it.
///
/// `@unchecked`: `waiting` and `isBusy` are only touched on the loop; `files` only before the loop runs, and then by
/// one piece of work at a time, which libuv hands from thread to thread.
public final class DiskVolume: Volume, @unchecked Sendable {
    public let directory: String

    private typealias Completion = @Sendable (Result<Void, FileFailure>) -> Void

    private let loop: EventLoop?
    private let store: FileStore?
    private let files: DirectoryFiles
    private var pendingCalls: [(operations: [FileOperation], completion: Completion)] = []
    private var isBusy = false
    private lazy var ring = loop.flatMap(files.calls.ring)

    /// - Parameters:
    ///   - folder: where the files are.
    ///   - loop: where `replace` and `perform` may be called; without one they trap.
    ///   - usesIOUring: false: all writes use the thread pool, and no io_uring system call is made.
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

    /// Throws if a file of so many bytes would find no room now.
    public func checkFreeSpace(_ byteCount: Int) throws(SystemError) { try files.checkFreeSpace(byteCount) }

    public func list() throws(SystemError) -> [String] { try files.list() }

    public func read(_ name: String, upTo limit: Int) throws(SystemError) -> [UInt8]? {
        try files.read(name, upTo: limit)
    }

    public func performBlocking(_ operations: [FileOperation]) throws(SystemError) {
        precondition(!isBusy, "Use `perform` once the event loop is running.")
        for operation in operations { try files.perform(operation) }
    }

    public func replaceBlocking(_ name: String, with bytes: [UInt8]) throws(SystemError) {
        try DurableFile.replace(files.path(name), with: bytes, reservesSpace: true)
    }

    // MARK: - On the loop

    public func replace(
        _ name: String, with bytes: [UInt8], completion: @escaping @Sendable (Result<Void, SystemError>) -> Void
    ) {
        guard let store else { preconditionFailure("This volume was created without an event loop.") }
        store.replaceFile(files.path(name), with: bytes, completion: completion)
    }

    public func load(
        _ name: String, from offset: Int, count: Int,
        completion: @escaping @Sendable (Result<[UInt8]?, SystemError>) -> Void
    ) {
        guard let loop else { preconditionFailure("This volume was created without an event loop.") }
        let path = files.path(name)
        loop.offload {
            Result { () throws(SystemError) in try DirectoryFiles.read(path, from: offset, count: count) }
        } completion: {
            completion($0)
        }
    }

    public func freeBytes(completion: @escaping @Sendable (Int?) -> Void) {
        guard let loop else { preconditionFailure("This volume was created without an event loop.") }
        loop.offload { [files] in
            Result { () throws(SystemError) in try files.freeBytes() }
        } completion: {
            completion((try? $0.get()) ?? nil)  // Dropped: nil says that nobody knows.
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
        if startRingWrite(operations, completion) { return }
        // How far the work came is part of its result: `offload` fails by itself only if it never began.
        loop.offload { [files] () -> Result<FileFailure?, SystemError> in
            for (index, operation) in operations.enumerated() {
                do throws(SystemError) { try files.perform(operation) } catch {
                    return .success(FileFailure(index: index, error: error))
                }
            }
            return .success(nil)
        } completion: { [self] result in
            switch result {
            case .success(let failure): completeOperations(failure, completion)
            case .failure(let error): completeOperations(FileFailure(index: 0, error: error), completion)
            }
        }
    }

    /// An append to the padded file and its sync are one write of the ring.
    private func startRingWrite(_ operations: [FileOperation], _ completion: @escaping Completion) -> Bool {
        guard let file = files.padded, operations.count == 2, case .append(file.name, let bytes) = operations[0],
            case .sync(file.name) = operations[1], let ring
        else { return false }
        return file.append(bytes, by: ring) { [self] error in
            completeOperations(error.map { FileFailure(index: 0, error: $0) }, completion)
        }
    }

    private func completeOperations(_ failure: FileFailure?, _ completion: Completion) {
        isBusy = false
        if !pendingCalls.isEmpty {
            let next = pendingCalls.removeFirst()
            startOperations(next.operations, next.completion)
        }
        completion(failure.map { .failure($0) } ?? .success(()))
    }
}
