import Foundation

/// The saved state of the local cluster that `up` started, stored in `cluster.json`.
struct LocalClusterState: Codable, Equatable, Sendable {
    /// The file format version. A file with any other version is rejected.
    static let currentVersion = 1

    var version = currentVersion
    /// The cluster name that is passed to the nodes. Earlier releases always wrote `local`.
    var cluster = "local"
    /// True if the cluster has a key and requires API tokens. Nil otherwise.
    var isPrivate: Bool?
    /// The number of zones that the nodes are assigned to in turn. Nil if they have no zones.
    var zoneCount: Int?
    var redis: Redis?
    /// The nodes, in ascending order of index.
    var nodes: [Node] = []

    struct Redis: Codable, Equatable, Sendable {
        var port: UInt16
        /// The Redis process. Nil if it was stopped.
        var process: ProcessIdentity?
    }

    struct Node: Codable, Equatable, Sendable {
        /// The node's number: 1 for `node-1`.
        var index: Int
        var httpPort: UInt16
        /// The port for both peer links (TCP) and gossip (UDP).
        var peerPort: UInt16
        /// The port of the SQS endpoint. Nil if the endpoint is off.
        var sqsPort: UInt16?
        /// Additional node settings by key, such as `sync`, which are kept across restarts. Nil if none was ever given.
        var settings: [String: String]?
        /// The node's most recently started process, which may have exited since. Nil if the node was never started, or
        /// was stopped by `down`.
        var process: ProcessIdentity?
        var startedAt: Date?
        /// The last kill, pause or stop that a command applied to the process. Nil after the node is started or
        /// resumed.
        var lastAction: Action?

        var name: String { "node-\(index)" }
        var url: String { "http://127.0.0.1:\(httpPort)" }
    }

    struct Action: Codable, Equatable, Sendable {
        enum Kind: String, Codable, Sendable {
            case killed
            case paused
            case stopped
        }
        var kind: Kind
        var at: Date
    }

    func node(number index: Int) -> Node? { nodes.first { $0.index == index } }

    func zone(of node: Node) -> String? { zoneCount.map { "local-\((node.index - 1) % max(1, $0) + 1)" } }

    /// The settings that all nodes have in common, which a new node inherits. Nil if the first node has none.
    var commonSettings: [String: String]? {
        nodes.first?.settings?.filter { key, value in nodes.allSatisfy { $0.settings?[key] == value } }
    }

    mutating func insertOrReplace(_ node: Node) {
        if let position = nodes.firstIndex(where: { $0.index == node.index }) {
            nodes[position] = node
        } else {
            nodes.append(node)
            nodes.sort { $0.index < $1.index }
        }
    }

    /// All ports assigned to the cluster, including those of stopped processes.
    var ports: Set<UInt16> {
        Set(
            nodes.flatMap { [$0.httpPort, $0.peerPort] } + nodes.compactMap(\.sqsPort) + (redis.map { [$0.port] } ?? [])
        )
    }
}

extension LocalClusterState.Node {
    /// The status of a node's process, as observed on this machine.
    enum ProcessStatus: Equatable, Sendable {
        case running
        case paused(since: Date?)
        /// Killed by the `kill` command.
        case killed(at: Date)
        /// Stopped by `down`, or by a `restart` that is in progress.
        case stopped(at: Date?)
        /// Exited by itself, or was terminated by another program.
        case exited
    }

    var processStatus: ProcessStatus {
        guard let process else { return .stopped(at: lastAction?.at) }
        switch (process.state, lastAction?.kind) {
        case (.running, _): return .running
        case (.stopped, .paused): return .paused(since: lastAction?.at)
        case (.stopped, _): return .paused(since: nil)
        case (.exited, .killed): return .killed(at: lastAction?.at ?? .now)
        case (.exited, .stopped): return .stopped(at: lastAction?.at)
        case (.exited, _): return .exited
        }
    }
}

extension LocalClusterState.Node.ProcessStatus {
    /// Describes the status for display, such as `killed 3s ago`.
    func displayText(at now: Date) -> String {
        func elapsedTimeSuffix(since date: Date?) -> String {
            date.map { " " + formatAge(seconds: now.timeIntervalSince($0)) + " ago" } ?? ""
        }
        switch self {
        case .running: return "running"
        case .paused(let since): return "paused" + elapsedTimeSuffix(since: since)
        case .killed(let at): return "killed" + elapsedTimeSuffix(since: at)
        case .stopped(let at): return "stopped" + elapsedTimeSuffix(since: at)
        case .exited: return "exited"
        }
    }
}
