import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWire
import Synchronization

/// The `ClusterAccess` of an attempt in a subprocess, which replays recorded responses.
///
/// The first request without a recorded response ends the subprocess. The node performs the request, and restarts the
/// subprocess with one more response. A handler must therefore make the same requests in the same order every time, and
/// before any side effect that must not be repeated.
final class SubprocessClusterAccess: ClusterAccess {
    private let state: Mutex<(responses: ArraySlice<[UInt8]>, open: SubprocessClusterRequest?)>

    init(responses: [[UInt8]]) { state = Mutex((responses[...], nil)) }

    /// The cluster request that ended this subprocess's attempt, because no response to it was recorded yet. Nil if
    /// there is no such request.
    var pendingRequest: SubprocessClusterRequest? { state.withLock { $0.open } }

    func add(_ tasks: [ChildTask]) throws(HandlerError) -> [TaskID] {
        try replayResponse(to: .add(tasks)) { reader throws(WireError) in
            try reader.readTaskIDs(upTo: .max, "tasks")
        }
    }

    func result(of task: TaskID) -> [UInt8]? {
        // Dropped: the "no response yet" error, because the request is saved in `pendingRequest` for the node.
        try? replayResponse(to: .result(task)) { reader throws(WireError) in
            try reader.readByteString(upTo: .max, "result")
        }
    }

    func fetchFile(_ id: TaskID) async throws(HandlerError) -> StoredFile {
        try replayResponse(to: .file(id)) { reader throws(WireError) in try reader.readStoredFile() }
    }

    func storeFile(_ file: StoredFile, for milliseconds: UInt64) async throws(HandlerError) -> TaskID {
        try replayResponse(to: .store(file, milliseconds: milliseconds)) { reader throws(WireError) in
            try reader.readTaskID()
        }
    }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(HandlerError) -> ParentPage {
        try replayResponse(to: .parents(of: task, after: cursor)) { reader throws(WireError) in
            guard let page = try reader.readParentPage() else { throw .invalid("page") }
            return page
        }
    }

    private func replayResponse<Value>(
        to request: SubprocessClusterRequest, decodingWith read: (inout ByteReader) throws(WireError) -> Value
    ) throws(HandlerError) -> Value {
        let response: [UInt8]? = state.withLock { state in
            if let response = state.responses.popFirst() { return response }
            state.open = state.open ?? request
            return nil
        }
        guard let response else {
            throw HandlerError(
                type: "asked",
                message:
                    "the task's subprocess needs a response from the cluster; the attempt restarts when it arrives",
                isRetryable: false)
        }
        var reader = ByteReader(response)
        do { return try read(&reader) } catch { throw SubprocessOutput.invalidMessageError }
    }
}
