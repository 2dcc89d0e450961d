import ApusEventLoop
import ApusJournal
import Synchronization

/// Writes the files that exist twice, `node` and `view`. No peer can restore them, so each has a second copy from which
/// the node restores it (`NodeFiles`).
extension Volume {
    /// Writes the second copy first, so that it is never missing once the first has been written.
    func replaceBothCopiesBlocking(of fileName: String, with bytes: [UInt8]) throws(SystemError) {
        for name in NodeFiles.copies(of: fileName).reversed() { try replaceBlocking(name, with: bytes) }
    }

    /// Writes the copies concurrently, so that the second one does not delay a vote. `completion` runs once both writes
    /// have ended, and receives the first error.
    func replaceBothCopies(
        of fileName: String, with bytes: [UInt8], completion: @escaping @Sendable (Result<Void, SystemError>) -> Void
    ) {
        let first = Mutex<Result<Void, SystemError>?>(nil)
        let finishWrite: @Sendable (Result<Void, SystemError>) -> Void = { result in
            let earlier = first.withLock { stored in
                defer { stored = result }
                return stored
            }
            if let earlier { completion(earlier.flatMap { result }) }
        }
        for name in NodeFiles.copies(of: fileName) { replace(name, with: bytes, completion: finishWrite) }
    }
}
