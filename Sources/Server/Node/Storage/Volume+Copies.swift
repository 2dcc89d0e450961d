import ApusEventLoop
import ApusJournal
import Glibc

/// Writes the files that exist twice, `node` and `view`. No peer can restore them, so each has a second copy from which
/// the node restores it (`NodeFiles`).
///
/// A node must start and vote on a full disk, where the second copy may have no reserved space yet. That copy is then
/// removed, so that it cannot become outdated, and `DataScrubber` writes it later.
extension Volume {
    /// Writes the second copy first, so that an interrupted first start does not look like damage.
    func replaceBothCopiesBlocking(of fileName: String, with bytes: [UInt8]) throws(SystemError) {
        let copy = NodeFiles.copies(of: fileName)[1]
        do {
            try replaceBlocking(copy, with: bytes)
        } catch {
            guard error.isLackOfSpace else { throw error }
            if try listFileNames().contains(copy) { try performBlocking([.remove(copy), .syncDirectory]) }
        }
        try replaceBlocking(fileName, with: bytes)
    }

    /// Writes the copies concurrently, so that the second one does not delay a vote. `completion` runs once both writes
    /// have ended, and receives the first error.
    func replaceBothCopies(
        of fileName: String, with bytes: [UInt8], completion: @escaping (Result<Void, SystemError>) -> Void
    ) {
        var first: Result<Void, SystemError>?
        func finishWrite(_ result: Result<Void, SystemError>) {
            if let earlier = exchange(&first, with: result) { completion(earlier.flatMap { result }) }
        }
        let copy = NodeFiles.copies(of: fileName)[1]
        replace(fileName, with: bytes, completion: finishWrite)
        replace(copy, with: bytes) { [self] result in
            guard case .failure(let error) = result, error.isLackOfSpace else { return finishWrite(result) }
            perform([.remove(copy), .syncDirectory]) { removal in
                finishWrite(removal.flatMapError { $0.error.code == ENOENT ? .success(()) : .failure($0.error) })
            }
        }
    }
}

extension SystemError {
    var isLackOfSpace: Bool { code == ENOSPC || code == EDQUOT }
}
