import ApusEventLoop
import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import DequeModule

/// Writes large results to disk with group commit: all that arrive during one write share the next file and its two
/// syncs (see `ResultFile`).
///
/// A file gets its final names once it is durable, and unfinished files are deleted at the next start.
final class ResultFileWriter {
    private struct Write {
        let id: ResultID
        let bytes: [UInt8]
        let completion: (Result<ResultFile, SystemError>) -> Void
        /// False after a shared write has failed, for example because the file system has no hard links.
        var mayShareFile: Bool
    }

    private let node: NodeContext
    private var waiting: Deque<Write> = []  // Bound: `ResultCapacity`, which counts the writes in progress.
    private var isWriting = false
    private var lastPart: UInt64 = 0

    init(_ node: NodeContext) { self.node = node }

    func write(_ bytes: [UInt8], as id: ResultID, completion: @escaping (Result<ResultFile, SystemError>) -> Void) {
        waiting.append(Write(id: id, bytes: bytes, completion: completion, mayShareFile: node.usesCurrentFormats))
        guard !isWriting else { return }
        isWriting = true
        // The other results of the same request arrive in this turn.
        node.scheduler.executeLater { [self] in writeNextFile() }
    }

    func delete(_ file: ResultFile) {
        node.platform.results.perform(
            [.unlink(file.name, freeing: file.offset..<file.offset + file.byteCount)],
            completion: logFailedDeletion(of: file.name))
    }

    private func deleteFile(named name: String) {
        node.platform.results.perform([.remove(name)], completion: logFailedDeletion(of: name))
    }

    private func logFailedDeletion(of name: String) -> (Result<Void, FileFailure>) -> Void {
        { [node] result in
            _ = node.valueOrLogError(
                result, at: .resultFile, effect: "the file \(name) stays on disk until this node restarts")
        }
    }

    private func writeNextFile() {
        guard !waiting.isEmpty else { return isWriting = false }
        let sharing = waiting.longestPrefix(within: .resultFile, byteSize: \.bytes.count).prefix(while: \.mayShareFile)
        let writes = Array(waiting.prefix(max(1, sharing.count)))
        waiting.removeFirst(writes.count)
        var size = 0
        let files = writes.map { write in
            defer { size += write.bytes.count }
            return ResultFile(id: write.id, byteCount: write.bytes.count, offset: size)
        }
        lastPart += 1
        let part = ResultFile.partialFileName(sequenceNumber: lastPart)
        var operations: [FileOperation] = [.create(part, reserving: size)] + writes.map { .append(part, $0.bytes) }
        if node.configuration.sync != .never { operations.append(.sync(part)) }
        operations += files.dropFirst().map { .link(part, as: $0.name) }
        operations += [.rename(part, to: files[0].name), .syncDirectory]
        node.platform.results.perform(operations) { [self, operations] result in
            switch result {
            case .success: for (write, file) in zip(writes, files) { write.completion(.success(file)) }
            case .failure(let failure):
                deleteFile(named: part)
                for case .link(_, let name) in operations[..<failure.index] { deleteFile(named: name) }
                retrySeparatelyOrFail(writes, after: failure.error)
            }
            writeNextFile()
        }
    }

    private func retrySeparatelyOrFail(_ writes: [Write], after error: SystemError) {
        guard writes.count > 1 else { return writes[0].completion(.failure(error)) }
        for var write in writes.reversed() {
            write.mayShareFile = false
            waiting.prepend(write)
        }
    }
}

extension Bound {
    /// The results that share a file.
    static let resultFile = Bound(count: 256, bytes: 8 << 20)
}
