import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWire

/// An attempt on its way into a process of its own. Both are the same program, so this has no versions.
struct OutsideAttempt: Sendable {
    var id: TaskID
    var spec: TaskSpec
    var token: Token
    var deadline: Timestamp
    var workDirectory: String
    var node: NodeName
    var parents: [ParentTask]
    var workflow: (id: TaskID, ref: String)?
    var checkpoint: [UInt8]
    /// What the cluster has answered to its questions, in their order.
    var answers: [[UInt8]] = []

    /// Fetches the results that were too large to be handed on: the other process can ask nobody.
    init(_ attempt: TaskAttempt) async throws {
        id = attempt.id
        spec = attempt.spec
        token = attempt.token
        deadline = attempt.deadline
        workDirectory = attempt.workDirectory
        node = attempt.node
        workflow = attempt.workflow.map { ($0.id, $0.ref) }
        checkpoint = attempt.checkpoint
        parents = []
        for parent in attempt.parents {
            parents.append(
                ParentTask(
                    id: parent.id, status: parent.status, result: try await attempt.result(of: parent),
                    resultBytes: parent.resultBytes, failure: parent.failure))
        }
    }

    var bytes: [UInt8] {
        var writer = ByteWriter(reserving: spec.payload.count + 1024)
        writer.taskID(id)
        writer.taskSpec(spec)
        writer.token(token)
        writer.timestamp(deadline)
        writer.string(workDirectory)
        writer.nodeName(node)
        writer.array(parents) { writer, parent in
            writer.taskID(parent.id)
            writer.optional(parent.status) { $0.string($1) }
            writer.optional(parent.result) { $0.byteString($1) }
            writer.varint(UInt64(parent.resultBytes))
            writer.optional(parent.failure) { writer, failure in
                writer.string(failure.type)
                writer.string(failure.message)
            }
        }
        writer.optional(workflow) { writer, workflow in
            writer.taskID(workflow.id)
            writer.string(workflow.ref)
        }
        writer.byteString(checkpoint)
        writer.array(answers) { $0.byteString($1) }
        return writer.bytes
    }

    init(_ bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        id = try reader.taskID()
        spec = try reader.taskSpec()
        token = try reader.token()
        deadline = try reader.timestamp()
        workDirectory = try reader.string(upTo: .max, "folder")
        node = try reader.nodeName()
        parents = try reader.array(upTo: Limits.dependencies, "parents") { reader throws(WireError) in
            let id = try reader.taskID()
            let status = try reader.optional { reader throws(WireError) in try reader.string(upTo: .max, "status") }
            let result = try reader.optional { reader throws(WireError) in try reader.byteString(upTo: .max, "result") }
            let size = try reader.varint32("size of a result")
            let failure = try reader.optional { reader throws(WireError) in
                (type: try reader.string(upTo: .max, "type"), message: try reader.string(upTo: .max, "message"))
            }
            return ParentTask(id: id, status: status, result: result, resultBytes: Int(size), failure: failure)
        }
        workflow = try reader.optional { reader throws(WireError) in
            (id: try reader.taskID(), ref: try reader.string(upTo: .max, "name"))
        }
        checkpoint = try reader.byteString(upTo: .max, "checkpoint")
        answers = try reader.array(upTo: .max, "answers") { reader throws(WireError) in
            try reader.byteString(upTo: .max, "answer")
        }
    }
}

/// What comes back.
enum OutsideAnswer: Sendable {
    case result([UInt8])
    case failure(HandlerError)
    /// It cannot go on without the answer.
    case asks(OutsideQuestion)

    /// With which the process ends.
    enum Kind: Int32 {
        case result = 0
        case failure = 70
        case asks = 71
    }

    var kind: Kind {
        switch self {
        case .result: .result
        case .failure: .failure
        case .asks: .asks
        }
    }

    var bytes: [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .result(let bytes): return bytes
        case .failure(let error):
            writer.string(error.type)
            writer.string(error.message)
            writer.bool(error.isRetryable)
            writer.optional(error.retryAfter) { $0.duration($1) }
        case .asks(let question): question.write(to: &writer)
        }
        return writer.bytes
    }

    init(_ kind: Kind, _ bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        switch kind {
        case .result: self = .result(bytes)
        case .failure:
            self = .failure(
                HandlerError(
                    type: try reader.string(upTo: .max, "type"), message: try reader.string(upTo: .max, "message"),
                    isRetryable: try reader.bool(),
                    retryAfter: try reader.optional { reader throws(WireError) in try reader.duration() }))
        case .asks: self = .asks(try OutsideQuestion(&reader))
        }
    }
}
