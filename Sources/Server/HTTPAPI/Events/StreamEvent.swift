import ApusPrimitives
import ApusService
import ApusWebServer

/// One event of `/api/events`, encoded once for all clients.
struct StreamEvent: Sendable {
    enum Kind: String, Sendable {
        case hello, cluster, sample, member, view, failover = "takeover", recovery, warning, task, lagging, bye

        /// Whether an event of this kind is a full state snapshot, which supersedes earlier events of the same kind.
        var isState: Bool {
            switch self {
            case .cluster, .sample, .warning, .task: true
            case .hello, .member, .view, .failover, .recovery, .lagging, .bye: false
            }
        }
    }

    let kind: Kind
    /// The task that a `task` event refers to. Nil for all other kinds of event.
    let task: TaskID?
    let number: UInt64
    /// The event encoded as a Server-Sent Events message.
    let bytes: [UInt8]
    /// The range of the JSON document within `bytes`.
    private let jsonRange: Range<Int>

    func encoded(for transport: Transport) -> [UInt8] {
        switch transport {
        case .eventStream: bytes
        case .webSocket: WebSocketFrame.text(bytes[jsonRange])
        }
    }

    enum Transport: Sendable {
        /// Server-Sent Events.
        case eventStream
        /// A WebSocket, with one text frame per event.
        case webSocket

        /// The keep-alive message: an empty comment for Server-Sent Events, or a ping frame for a WebSocket.
        var keepAliveBytes: [UInt8] {
            switch self {
            case .eventStream: Array(":\n\n".utf8)
            case .webSocket: WebSocketFrame.ping()
            }
        }
    }

    /// Creates and encodes an event.
    ///
    /// - Parameter writeFields: Writes the JSON fields that are specific to this kind of event.
    init(
        _ kind: Kind, of task: TaskID? = nil, _ number: UInt64, from node: NodeID, at now: Timestamp,
        _ writeFields: (inout JSONObjectWriter<Field>) -> Void
    ) {
        self.kind = kind
        self.task = task
        self.number = number
        let id = EventID(node: node, number: number).text
        var json = JSONWriter(reserving: 1024)
        json.writeRaw("id: \(id)\nevent: \(kind.rawValue)\ndata: ".utf8)
        let start = json.bytes.count
        json.writeObject(keyedBy: Field.self) { object in
            object.writeMember(.id, id)
            object.writeMember(.type, kind.rawValue)
            object.writeMember(.at, now)
            object.writeMember(.node, node.name.rawValue)
            writeFields(&object)
        }
        jsonRange = start..<json.bytes.count
        json.writeRaw("\n\n".utf8)
        bytes = json.bytes
    }

    enum Field: String, CodingKey {
        case id, type, at, node
        case now, cluster, interval, resumed, capabilities = "can", members, warnings, skipped, reason
        case clusterID = "cluster_id"
        case readOnly = "read_only"
        case tryOthers = "try"
        case nodes, queues, ledgers, flows
        case name, state, was, generation
        case number, voters
        case ledger, term, from, to, recovered, left, restarted = "again"
        case lastHeard = "last_heard"
        case decidedAt = "decided_at"
        case wasRunning = "was_running"
        case firstStart = "first_start"
        case task
        case taskID = "task_id"
    }
}

/// A position in one node's event stream, written as `node-1/17/4711`: node name, generation and event number.
struct EventID: Hashable, Sendable {
    let node: NodeID
    let number: UInt64

    var text: String { "\(node.name)/\(node.generation.rawValue)/\(number)" }

    init(node: NodeID, number: UInt64) {
        self.node = node
        self.number = number
    }

    /// Parses an event ID. Returns nil if the ID is malformed, or comes from another node or an earlier process.
    init?(_ text: String, of node: NodeID) {
        let parts = text.split(separator: "/")
        guard parts.count == 3, parts[0] == node.name.rawValue, UInt64(parts[1]) == node.generation.rawValue,
            let number = UInt64(parts[2])
        else { return nil }
        self.init(node: node, number: number)
    }
}
