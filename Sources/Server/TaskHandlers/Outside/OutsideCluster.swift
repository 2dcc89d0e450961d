import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWire
import Synchronization

/// The cluster, as an attempt in a process of its own has it.
///
/// The first question without an answer ends the attempt. Its node asks, and begins it again with one more answer. So a handler has to
/// ask the same in the same order each time, and before it does what must not be done twice.
final class OutsideCluster: ClusterAccess {
    private let state: Mutex<(answers: ArraySlice<[UInt8]>, open: OutsideQuestion?)>

    init(answers: [[UInt8]]) { state = Mutex((answers[...], nil)) }

    /// What has ended the attempt; nil: no question has.
    var openQuestion: OutsideQuestion? { state.withLock { $0.open } }

    func add(_ tasks: [ChildTask]) throws(HandlerError) -> [TaskID] {
        try ask(.add(tasks)) { reader throws(WireError) in
            try reader.array(upTo: .max, "tasks") { reader throws(WireError) in try reader.taskID() }
        }
    }

    func result(of task: TaskID) -> [UInt8]? {
        // Dropped: the handler fails for want of it, and the question is open.
        try? ask(.result(task)) { reader throws(WireError) in try reader.byteString(upTo: .max, "result") }
    }

    func file(_ id: TaskID) async throws(HandlerError) -> StoredFile {
        try ask(.file(id)) { reader throws(WireError) in try reader.storedFile() }
    }

    func store(_ file: StoredFile, for milliseconds: UInt64) async throws(HandlerError) -> TaskID {
        try ask(.store(file, milliseconds: milliseconds)) { reader throws(WireError) in try reader.taskID() }
    }

    func parents(of task: TaskID, after cursor: TaskID?) async throws(HandlerError) -> ParentPage {
        try ask(.parents(of: task, after: cursor)) { reader throws(WireError) in
            guard let page = try reader.parentPage() else { throw .invalid("page") }
            return page
        }
    }

    private func ask<Value>(
        _ question: OutsideQuestion, _ read: (inout ByteReader) throws(WireError) -> Value
    ) throws(HandlerError) -> Value {
        let answer: [UInt8]? = state.withLock { state in
            if let answer = state.answers.popFirst() { return answer }
            state.open = state.open ?? question
            return nil
        }
        guard let answer else {
            throw HandlerError(
                type: "asked",
                message:
                    "the task's subprocess needs a response from the cluster; the attempt restarts when it arrives",
                isRetryable: false)
        }
        var reader = ByteReader(answer)
        do { return try read(&reader) } catch { throw OutsideAnswer.nonsense }
    }
}
