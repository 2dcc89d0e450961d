import ApusEventLoop
import ApusJournal
import Glibc

/// Writes the files that exist twice, `node` and `view`. No peer can restore them, so each has a second copy from which
/// the node restores it (`NodeFiles`).
///
/// A node must start and vote on a full disk, where the second copy may have no reserved space yet. That copy is then
/// removed, because it is outdated, and `DataScrubber` writes it later. It is removed only after the first file has been
/// written, since until then it may be the only intact one.
extension Volume {
    /// Writes the second copy first, so that an interrupted first start does not look like damage.
    func replaceBothCopiesBlocking(of fileName: String, with bytes: [UInt8]) throws(SystemError) {
        let copy = NodeFiles.copies(of: fileName)[1]
        var isCopyOutdated = false
        do {
            try replaceBlocking(copy, with: bytes)
        } catch {
            guard error.isLackOfSpace else { throw error }
            isCopyOutdated = try listFileNames().contains(copy)
        }
        try replaceBlocking(fileName, with: bytes)
        if isCopyOutdated { try performBlocking([.remove(copy), .syncDirectory]) }
    }

    /// Writes the copies concurrently, so that the second one does not delay a vote. `completion` runs once both writes
    /// have ended.
    func replaceBothCopies(
        of fileName: String, with bytes: [UInt8], completion: @escaping (Result<Void, SystemError>) -> Void
    ) {
        let copy = NodeFiles.copies(of: fileName)[1]
        var results: [String: Result<Void, SystemError>] = [:]
        for name in [fileName, copy] {
            replace(name, with: bytes) { [self] result in
                results[name] = result
                guard let first = results[fileName], let second = results[copy] else { return }
                guard case .success = first, case .failure(let error) = second, error.isLackOfSpace else {
                    return completion(first.flatMap { second })
                }
                perform([.remove(copy), .syncDirectory]) { removal in
                    completion(removal.flatMapError { $0.error.code == ENOENT ? .success(()) : .failure($0.error) })
                }
            }
        }
    }
}

extension SystemError {
    var isLackOfSpace: Bool { code == ENOSPC || code == EDQUOT }
}
