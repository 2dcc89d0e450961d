import ApusPrimitives
import ApusService
import ApusTaskExecution
import ApusTaskLedger

/// Implements `ClusterAccess` for the handlers that run on this node.
struct HandlerAccess: ClusterAccess {
    let node: NodeContext

    func fetchFile(_ id: TaskID) async throws(HandlerError) -> StoredFile {
        do {
            return try await NodeService(node).storedFile(id) { _ in true }
        } catch {
            throw HandlerError(
                error, type: "file_unavailable", notFoundMessage: "file \(id) does not exist or has expired")
        }
    }

    func storeFile(_ file: StoredFile, for milliseconds: UInt64) async throws(HandlerError) -> TaskID {
        guard file.bytes.count <= Limits.fileBytes else {
            throw HandlerError(
                type: "too_large", message: "a file must be at most \(Limits.fileBytes) bytes, got \(file.bytes.count)",
                isRetryable: false)
        }
        switch await NodeService(node).storeFile(file, retentionMilliseconds: milliseconds) {
        case .stored(let id, _): return id
        case .storageFull:
            throw HandlerError(
                type: "file_not_kept", message: "the storage for signals and files is full", isRetryable: true)
        case .rejected(let rejection):
            throw HandlerError(
                type: "file_not_kept", message: "the file could not be stored: \(rejection)", isRetryable: true)
        }
    }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(HandlerError) -> ParentPage {
        do {
            return try await node.workflowService.parents(of: task, after: cursor)
        } catch {
            throw HandlerError(
                error, type: "parent_result_unavailable",
                notFoundMessage: "the task's workflow has finished; retry the workflow")
        }
    }
}

extension HandlerError {
    fileprivate init(_ lookupError: TaskLookupError, type: String, notFoundMessage: String) {
        switch lookupError {
        case .archived, .expired, .unknown: self.init(type: type, message: notFoundMessage, isRetryable: false)
        case .unavailable(let reason), .unconfirmed(let reason):
            self.init(type: type, message: reason, isRetryable: true)
        }
    }
}
