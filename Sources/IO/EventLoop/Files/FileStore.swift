import Glibc

/// Replaces small durable files without blocking the loop. Stores the state that a node must persist before it
/// responds.
///
/// Writes to the same file are serialized and coalesced: of the contents submitted during a write, only the newest is
/// written next. All waiting callers are notified together, once their bytes *or newer bytes* are durable.
public final class FileStore {
    public typealias Completion = (Result<Void, SystemError>) -> Void

    /// The maximum number of calls that can wait for one file. Further calls fail with EBUSY.
    public static let maxWaiters = 4096

    private struct File {
        var next: (bytes: [UInt8], completions: [Completion])?
    }

    private let loop: EventLoop
    /// The files that are being written, keyed by path. The dictionary is never iterated, so its order does not matter.
    private var files: [String: File] = [:]  // Bound: one entry per file that is being replaced.

    public init(on loop: EventLoop) { self.loop = loop }

    /// Atomically replaces a file by running `DurableFile.replaceFile` on libuv's thread pool.
    /// `completion` runs once on the loop, after this method returns.
    public func replaceFile(_ path: String, with bytes: [UInt8], completion: @escaping Completion) {
        loop.assertOnLoop()
        guard var file = files[path] else {
            files[path] = File()
            return startWrite(to: path, bytes: bytes, completions: [completion])
        }
        var completions = file.next?.completions ?? []
        guard completions.count < Self.maxWaiters else {
            return loop.executeLater { completion(.failure(SystemError(operation: "write \(path)", code: EBUSY))) }
        }
        completions.append(completion)
        file.next = (bytes, completions)
        files[path] = file
    }

    private func startWrite(to path: String, bytes: [UInt8], completions: [Completion]) {
        loop.offload {
            Result { () throws(SystemError) in try DurableFile.replaceFile(at: path, with: bytes) }
        } completion: { [self] result in
            if let next = files[path]?.next {
                files[path]?.next = nil
                startWrite(to: path, bytes: next.bytes, completions: next.completions)
            } else {
                files[path] = nil
            }
            for completion in completions { completion(result) }
        }
    }
}
