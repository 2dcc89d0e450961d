import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusWebServer

/// One event of `/api/events`, encoded once for all who listen.
struct StreamEvent: Sendable {
    enum Kind: String, Sendable {
        case hello, cluster, sample, member, view, failover = "takeover", recovery, warning, task, lagging, bye

        /// A newer one says all that an older one did.
        var isState: Bool {
            switch self {
            case .cluster, .sample, .warning, .task: true
            case .hello, .member, .view, .failover, .recovery, .lagging, .bye: false
            }
        }
    }

    let kind: Kind
    /// Which task it is about.
    let task: TaskID?
    let number: UInt64
    /// The message as an event stream has it.
    let bytes: [UInt8]
    /// Where its document lies in that.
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
        /// A text for each event.
        case webSocket

        /// Nothing but a sign that somebody is there: a comment, or a ping.
        var keepAliveBytes: [UInt8] {
            switch self {
            case .eventStream: Array(":\n\n".utf8)
            case .webSocket: WebSocketFrame.ping()
            }
        }
    }

    /// - Parameter put: the fields of this kind.
    init(
        _ kind: Kind, of task: TaskID? = nil, _ number: UInt64, from node: NodeID, at now: Timestamp,
        _ put: (inout JSONObjectWriter<Field>) -> Void
    ) {
        self.kind = kind
        self.task = task
        self.number = number
        let id = EventID(node: node, number: number).text
        var json = JSONWriter(reserving: 1024)
        json.writeRaw("id: \(id)\nevent: \(kind.rawValue)\ndata: ".utf8)
        let start = json.bytes.count
        json.writeObject(Field.self) { object in
            object.put(.id, id)
            object.put(.type, kind.rawValue)
            object.put(.at, now)
            object.put(.node, node.name.rawValue)
            put(&object)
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

/// Where in a node's stream a client is: `node-1/17/4711`.
struct EventID: Hashable, Sendable {
    let node: NodeID
    let number: UInt64

    var text: String { "\(node.name)/\(node.generation.rawValue)/\(number)" }

    init(node: NodeID, number: UInt64) {
        self.node = node
        self.number = number
    }

    /// Nil: that is none of this process.
    init?(_ text: String, of node: NodeID) {
        let parts = text.split(separator: "/")
        guard parts.count == 3, parts[0] == node.name.rawValue, UInt64(parts[1]) == node.generation.rawValue,
            let number = UInt64(parts[2])
        else { return nil }
        self.init(node: node, number: number)
    }
}
