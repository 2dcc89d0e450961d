import Foundation

/// What a node is told that runs in a program of yours. `apus node` has more settings.
public struct NodeOptions: Sendable {
    /// Unique in the cluster, the same after a restart: `[a-z0-9][a-z0-9._-]*`.
    public var name = "node-1"
    /// Where clients and workers are listened to (TCP).
    public var http = "127.0.0.1:8000"
    /// What browsers call this node behind its proxies, such as `https://queue.example.com`.
    public var publicURLs: [String] = []
    /// Where other nodes are listened to (TCP and UDP).
    public var peer = "127.0.0.1:9000"
    /// The numeric host that others reach this node at; nil: that of `peer`.
    public var advertise: String?
    /// What must survive a restart; nil: `apus-data/NAME`.
    public var data: String?
    /// `redis://HOST:PORT/DATABASE`, for discovery and results.
    public var registry: String?
    /// Of other nodes, as their `peer`.
    public var seeds: [String] = []
    /// Nodes of a cluster of another name are refused.
    public var cluster = "default"
    /// The name of a file that `apus key new` has written, or the key itself. A file is read again every 10 s.
    public var clusterKey: String?
    /// The network is trusted: the node does not warn that it has no key.
    public var isOpen = false
    /// Clients need a token also where the cluster would not ask for one, as on loopback.
    public var requiresTokens = false
    /// Tasks that run here at a time; nil: twice the processors.
    public var slots: Int?

    public init() {}

    /// From `APUS_NAME`, `APUS_HTTP`, `APUS_PUBLIC_URL`, `APUS_PEER`, `APUS_ADVERTISE`, `APUS_DATA`, `APUS_REGISTRY`, `APUS_SEEDS`,
    /// `APUS_CLUSTER`, `APUS_CLUSTER_KEY`, `APUS_OPEN`, `APUS_TOKENS` and `APUS_SLOTS`, as `apus node` reads them.
    public static func fromEnvironment() -> NodeOptions {
        func said(_ name: String) -> String? {
            ProcessInfo.processInfo.environment["APUS_\(name)"].flatMap { $0.isEmpty ? nil : $0 }
        }
        func list(_ name: String) -> [String] {
            (said(name) ?? "").split(separator: ",").map { $0.trimmingCharacters(in: .whitespaces) }
        }
        var options = NodeOptions()
        options.name = said("NAME") ?? options.name
        options.http = said("HTTP") ?? options.http
        options.publicURLs = list("PUBLIC_URL")
        options.peer = said("PEER") ?? options.peer
        options.advertise = said("ADVERTISE")
        options.data = said("DATA")
        options.registry = said("REGISTRY")
        options.seeds = list("SEEDS")
        options.cluster = said("CLUSTER") ?? options.cluster
        options.clusterKey = said("CLUSTER_KEY")
        options.isOpen = ["yes", "true"].contains(said("OPEN"))
        options.requiresTokens = said("TOKENS") == "required"
        options.slots = said("SLOTS").flatMap(Int.init)
        return options
    }
}

/// What is wrong with the options of a node.
public struct InvalidOption: Error, Sendable, CustomStringConvertible {
    public let description: String
}
