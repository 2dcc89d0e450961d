import ApusPrimitives
import ApusTaskExecution
import ApusWire

/// A request from an attempt's subprocess to the cluster, which the node performs on its behalf.
enum SubprocessClusterRequest: Hashable, Sendable {
    case add([ChildTask])
    case file(TaskID)
    case store(StoredFile, milliseconds: UInt64)
    case parents(of: TaskID, after: TaskID?)
    /// A request for the result of a task that the running task depends on. Used when that result was too large to be
    /// included in the list of dependencies.
    case result(TaskID)

    /// Performs the request, and returns the encoded response that `SubprocessClusterAccess` decodes.
    func perform(for attempt: TaskAttempt) async throws -> [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .add(let tasks):
            guard let workflow = attempt.workflow else { throw SubprocessOutput.invalidMessageError }
            let ids = try await workflow.addChildTasks(tasks)
            writer.writeArray(ids) { $0.writeTaskID($1) }
        case .file(let id): writer.writeStoredFile(try await attempt.requireCluster().fetchFile(id))
        case .store(let file, let milliseconds):
            writer.writeTaskID(try await attempt.requireCluster().storeFile(file, for: milliseconds))
        case .parents(let task, let cursor):
            writer.writeParentPage(try await attempt.requireCluster().parents(of: task, after: cursor))
        case .result(let id):
            let parent = ParentTask(id: id, status: nil, result: nil, resultBytes: Limits.resultBytes)
            writer.writeByteString(try await attempt.result(of: parent) ?? [])
        }
        return writer.bytes
    }

    func write(to writer: inout ByteWriter) {
        switch self {
        case .add(let tasks):
            writer.writeUInt8(1)
            writer.writeArray(tasks) { writer, task in
                writer.writeString(task.ref)
                writer.writeString(task.taskType)
                writer.writeByteString(task.payload)
                writer.writeArray(task.dependsOn) { $0.writeVarint(UInt64($1)) }
                writer.writeOptional(task.group) { $0.writeString($1) }
                writer.writeOptional(task.afterGroup) { $0.writeString($1) }
            }
        case .file(let id):
            writer.writeUInt8(2)
            writer.writeTaskID(id)
        case .store(let file, let milliseconds):
            writer.writeUInt8(3)
            writer.writeStoredFile(file)
            writer.writeVarint(milliseconds)
        case .parents(let task, let cursor):
            writer.writeUInt8(4)
            writer.writeTaskID(task)
            writer.writeOptional(cursor) { $0.writeTaskID($1) }
        case .result(let id):
            writer.writeUInt8(5)
            writer.writeTaskID(id)
        }
    }

    init(_ reader: inout ByteReader) throws(WireError) {
        switch try reader.readUInt8() {
        case 1:
            self = .add(
                try reader.readArray(upTo: .max, "tasks") { reader throws(WireError) in try reader.readChildTask() })
        case 2: self = .file(try reader.readTaskID())
        case 3: self = .store(try reader.readStoredFile(), milliseconds: try reader.readVarint())
        case 4:
            self = .parents(
                of: try reader.readTaskID(),
                after: try reader.readOptionalTaskID())
        case 5: self = .result(try reader.readTaskID())
        default: throw .invalid("question")
        }
    }
}

extension ByteWriter {
    fileprivate mutating func writeStoredFile(_ file: StoredFile) {
        writeByteString(file.bytes)
        writeString(file.contentType)
        writeOptional(file.name) { $0.writeString($1) }
    }
}

extension ByteReader {
    mutating func readStoredFile() throws(WireError) -> StoredFile {
        StoredFile(
            try readByteString(upTo: .max, "file"), contentType: try readString(upTo: .max, "type"),
            name: try readOptionalName())
    }

    fileprivate mutating func readChildTask() throws(WireError) -> ChildTask {
        var task = ChildTask(
            ref: try readString(upTo: .max, "name"), taskType: try readString(upTo: .max, "type"),
            payload: try readByteString(upTo: .max, "payload"),
            dependsOn: try readArray(upTo: .max, "places") { reader throws(WireError) in
                Int(try reader.readVarint32("place"))
            }
        )
        task.group = try readOptionalName()
        task.afterGroup = try readOptionalName()
        return task
    }

    private mutating func readOptionalName() throws(WireError) -> String? {
        try readOptionalString(upTo: .max, "name")
    }
}
