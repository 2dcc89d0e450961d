import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWire

/// What an attempt in a process of its own wants of the cluster. Its node asks in its place.
enum OutsideQuestion: Hashable, Sendable {
    case add([ChildTask])
    case file(TaskID)
    case store(StoredFile, milliseconds: UInt64)
    case parents(of: TaskID, after: TaskID?)
    /// Of a parent in a page, which had no room for it.
    case result(TaskID)

    /// Asks the cluster. `OutsideCluster` reads what this returns.
    func answer(for attempt: TaskAttempt) async throws -> [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .add(let tasks):
            guard let workflow = attempt.workflow else { throw OutsideAnswer.nonsense }
            let ids = try await workflow.add(tasks)
            writer.array(ids) { $0.taskID($1) }
        case .file(let id): writer.storedFile(try await attempt.reachedCluster().file(id))
        case .store(let file, let milliseconds):
            writer.taskID(try await attempt.reachedCluster().store(file, for: milliseconds))
        case .parents(let task, let cursor):
            writer.parentPage(try await attempt.reachedCluster().parents(of: task, after: cursor))
        case .result(let id):
            let parent = ParentTask(id: id, status: nil, result: nil, resultBytes: Limits.resultBytes)
            writer.byteString(try await attempt.result(of: parent) ?? [])
        }
        return writer.bytes
    }

    func write(to writer: inout ByteWriter) {
        switch self {
        case .add(let tasks):
            writer.uint8(1)
            writer.array(tasks) { writer, task in
                writer.string(task.ref)
                writer.string(task.taskType)
                writer.byteString(task.payload)
                writer.array(task.dependsOn) { $0.varint(UInt64($1)) }
                writer.optional(task.group) { $0.string($1) }
                writer.optional(task.afterGroup) { $0.string($1) }
            }
        case .file(let id):
            writer.uint8(2)
            writer.taskID(id)
        case .store(let file, let milliseconds):
            writer.uint8(3)
            writer.storedFile(file)
            writer.varint(milliseconds)
        case .parents(let task, let cursor):
            writer.uint8(4)
            writer.taskID(task)
            writer.optional(cursor) { $0.taskID($1) }
        case .result(let id):
            writer.uint8(5)
            writer.taskID(id)
        }
    }

    init(_ reader: inout ByteReader) throws(WireError) {
        switch try reader.uint8() {
        case 1: self = .add(try reader.array(upTo: .max, "tasks") { reader throws(WireError) in try reader.child() })
        case 2: self = .file(try reader.taskID())
        case 3: self = .store(try reader.storedFile(), milliseconds: try reader.varint())
        case 4:
            self = .parents(
                of: try reader.taskID(), after: try reader.optional { reader throws(WireError) in try reader.taskID() })
        case 5: self = .result(try reader.taskID())
        default: throw .invalid("question")
        }
    }
}

extension ByteWriter {
    fileprivate mutating func storedFile(_ file: StoredFile) {
        byteString(file.bytes)
        string(file.contentType)
        optional(file.name) { $0.string($1) }
    }
}

extension ByteReader {
    mutating func storedFile() throws(WireError) -> StoredFile {
        StoredFile(
            try byteString(upTo: .max, "file"), contentType: try string(upTo: .max, "type"), name: try optionalName())
    }

    fileprivate mutating func child() throws(WireError) -> ChildTask {
        var task = ChildTask(
            ref: try string(upTo: .max, "name"), taskType: try string(upTo: .max, "type"),
            payload: try byteString(upTo: .max, "payload"),
            dependsOn: try array(upTo: .max, "places") { reader throws(WireError) in Int(try reader.varint32("place")) }
        )
        task.group = try optionalName()
        task.afterGroup = try optionalName()
        return task
    }

    private mutating func optionalName() throws(WireError) -> String? {
        try optional { reader throws(WireError) in try reader.string(upTo: .max, "name") }
    }
}
