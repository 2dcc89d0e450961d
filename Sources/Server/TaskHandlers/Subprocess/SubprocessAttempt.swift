import ApusPrimitives
import ApusTaskExecution
import ApusTaskLedger
import ApusWire

/// An attempt serialized for a subprocess. Both sides run the same executable, so the format is not versioned.
struct SubprocessAttempt: Sendable {
    var id: TaskID
    var spec: TaskSpec
    var token: FencingToken
    var number: UInt32
    var deadline: Timestamp
    var workDirectory: String
    var node: NodeName
    var parents: [ParentTask]
    var workflow: (id: TaskID, ref: String)?
    var checkpoint: [UInt8]
    /// The cluster's responses to the subprocess's requests so far, in order.
    var clusterResponses: [[UInt8]] = []

    /// Copies an attempt for a subprocess. The subprocess has no connection to the cluster, so this initializer first
    /// fetches any dependency results that were too large to be included in the attempt.
    init(_ attempt: TaskAttempt) async throws {
        id = attempt.id
        spec = attempt.spec
        token = attempt.token
        number = attempt.number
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
        writer.writeTaskID(id)
        writer.writeTaskSpec(spec)
        writer.writeFencingToken(token)
        writer.writeVarint(UInt64(number))
        writer.writeTimestamp(deadline)
        writer.writeString(workDirectory)
        writer.writeNodeName(node)
        writer.writeArray(parents) { writer, parent in
            writer.writeTaskID(parent.id)
            writer.writeOptional(parent.status) { $0.writeString($1) }
            writer.writeOptional(parent.result) { $0.writeByteString($1) }
            writer.writeVarint(UInt64(parent.resultBytes))
            writer.writeOptional(parent.failure) { writer, failure in
                writer.writeString(failure.type)
                writer.writeString(failure.message)
            }
        }
        writer.writeOptional(workflow) { writer, workflow in
            writer.writeTaskID(workflow.id)
            writer.writeString(workflow.ref)
        }
        writer.writeByteString(checkpoint)
        writer.writeArray(clusterResponses) { $0.writeByteString($1) }
        return writer.bytes
    }

    init(_ bytes: [UInt8]) throws(WireError) {
        var reader = ByteReader(bytes)
        id = try reader.readTaskID()
        spec = try reader.readTaskSpec()
        token = try reader.readFencingToken()
        number = try reader.readVarint32("attempt number")
        deadline = try reader.readTimestamp()
        workDirectory = try reader.readString(upTo: .max, "folder")
        node = try reader.readNodeName()
        parents = try reader.readArray(upTo: Limits.dependencies, "parents") { reader throws(WireError) in
            let id = try reader.readTaskID()
            let status = try reader.readOptionalString(upTo: .max, "status")
            let result = try reader.readOptionalByteString(upTo: .max, "result")
            let size = try reader.readVarint32("size of a result")
            let failure = try reader.readOptional { reader throws(WireError) in
                (type: try reader.readString(upTo: .max, "type"), message: try reader.readString(upTo: .max, "message"))
            }
            return ParentTask(id: id, status: status, result: result, resultBytes: Int(size), failure: failure)
        }
        workflow = try reader.readOptional { reader throws(WireError) in
            (id: try reader.readTaskID(), ref: try reader.readString(upTo: .max, "name"))
        }
        checkpoint = try reader.readByteString(upTo: .max, "checkpoint")
        clusterResponses = try reader.readArray(upTo: .max, "answers") { reader throws(WireError) in
            try reader.readByteString(upTo: .max, "answer")
        }
    }
}

/// The output of an attempt's subprocess.
enum SubprocessOutput: Sendable {
    case result([UInt8])
    case failure(HandlerError)
    /// The attempt cannot continue until the node performs this request.
    case clusterRequest(SubprocessClusterRequest)

    /// The exit code of the subprocess, which identifies the kind of output.
    enum Kind: Int32 {
        case result = 0
        case failure = 70
        case clusterRequest = 71
    }

    var kind: Kind {
        switch self {
        case .result: .result
        case .failure: .failure
        case .clusterRequest: .clusterRequest
        }
    }

    var bytes: [UInt8] {
        var writer = ByteWriter()
        switch self {
        case .result(let bytes): return bytes
        case .failure(let error):
            writer.writeString(error.type)
            writer.writeString(error.message)
            writer.writeBool(error.isRetryable)
            writer.writeOptional(error.retryAfter) { $0.writeDuration($1) }
        case .clusterRequest(let request): request.write(to: &writer)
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
                    type: try reader.readString(upTo: .max, "type"),
                    message: try reader.readString(upTo: .max, "message"),
                    isRetryable: try reader.readBool(),
                    retryAfter: try reader.readOptionalDuration()))
        case .clusterRequest: self = .clusterRequest(try SubprocessClusterRequest(&reader))
        }
    }
}
