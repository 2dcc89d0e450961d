public import Apus
import ApusNodeHost
import Foundation

/// The settings of an embedded node. They are a subset of the settings of `apus node`.
public struct NodeOptions: Sendable {
    /// The node's name, matching `[a-z0-9][a-z0-9._-]*`. It must be unique in the cluster and stay the same across
    /// restarts. `hostname` uses the machine's name, and `auto` generates one. The data directory keeps either.
    public var name = "node-1"
    /// The listen address of the HTTP API, which clients and workers use.
    public var http = "127.0.0.1:8000"
    /// The URLs at which browsers reach this node through a reverse proxy, such as `https://queue.example.com`.
    public var publicURLs: [String] = []
    /// The listen address for traffic between nodes (TCP and UDP).
    public var peer = "127.0.0.1:9000"
    /// The IP address at which other nodes reach this node, or `auto` to detect it. The default is the host of `peer`, or
    /// `auto` if that is a wildcard address.
    public var advertise: String?
    /// The data directory. The default is `apus-data/NAME`.
    public var data: String?
    /// The URL of the Redis server used for node discovery and result storage: `redis://HOST:PORT/DATABASE`, or
    /// the path of a file that contains the URL.
    public var redis: String?
    /// The `peer` addresses of other nodes to contact when joining the cluster. They may have host names.
    public var seeds: [String] = []
    /// The cluster name. Nodes with a different cluster name are rejected.
    public var cluster = "default"
    /// The node's failure zone, such as its availability zone. Replicas and voters are spread across zones.
    public var zone: String?
    /// The path of a key file created by `apus key new`, or the key itself. A file is reloaded every 10 seconds.
    public var clusterKey: String?
    /// Whether the network is trusted, which silences the warning about a missing cluster key.
    public var isTrustedNetwork = false
    /// Whether clients always need an API token, even if the cluster would not otherwise require one, as on loopback.
    public var requiresTokens = false
    /// The maximum number of tasks that this node runs concurrently. The default is twice the number of CPU cores.
    public var slots: Int?
    /// The memory limit of the whole process, such as `512M`, which the node keeps by rejecting submissions. The
    /// default is no limit, even in a container, because the node cannot know how much memory your program needs.
    public var maxMemory: String?
    /// Encodes and decodes the values of this node's handlers and of `Node.client`. The default is no codec.
    public var codec: PayloadCodec?
    /// Whether a failed attempt is stored with the last lines of its `TaskContext.logger`. Anyone who may read the task
    /// can read them, unless `codec` encodes them. The default is false, because logs can hold secrets.
    public var capturesLogs = false
    /// Describes an invalid environment variable, which `Node.init` rejects.
    var environmentProblem: String?

    /// Creates options for a single node on loopback.
    public init() {}

    /// Reads the options from the same environment variables as `apus node`.
    ///
    /// The variables are `APUS_NAME`, `APUS_HTTP`, `APUS_PUBLIC_URL`, `APUS_PEER`, `APUS_ADVERTISE`, `APUS_DATA`,
    /// `APUS_REDIS` (or `APUS_REGISTRY`), `APUS_SEEDS`, `APUS_CLUSTER`, `APUS_CLUSTER_KEY`, `APUS_TRUSTED_NETWORK` (or
    /// `APUS_OPEN`), `APUS_TOKENS`, `APUS_SLOTS`, `APUS_ZONE` and `APUS_MAX_MEMORY`. Creating a node fails if one
    /// of them is invalid.
    public static func fromEnvironment() -> NodeOptions { from(environment: ProcessInfo.processInfo.environment) }

    package static func from(environment: [String: String]) -> NodeOptions {
        func apusEnvironmentValue(named name: String) -> String? {
            environment["APUS_\(name)"].flatMap { $0.isEmpty ? nil : $0 }
        }
        func apusEnvironmentList(named name: String) -> [String] {
            (apusEnvironmentValue(named: name) ?? "").split(separator: ",").map {
                $0.trimmingCharacters(in: .whitespaces)
            }
        }
        var options = NodeOptions()
        func parsedValue<Value>(named name: String, expected: String, parse: (String) -> Value?) -> Value? {
            guard let text = apusEnvironmentValue(named: name) else { return nil }
            let value = parse(text)
            if value == nil { options.environmentProblem = "APUS_\(name): expected \(expected), got \"\(text)\"" }
            return value
        }
        options.name = apusEnvironmentValue(named: "NAME") ?? options.name
        options.http = apusEnvironmentValue(named: "HTTP") ?? options.http
        options.publicURLs = apusEnvironmentList(named: "PUBLIC_URL")
        options.peer = apusEnvironmentValue(named: "PEER") ?? options.peer
        options.advertise = apusEnvironmentValue(named: "ADVERTISE")
        options.data = apusEnvironmentValue(named: "DATA")
        options.redis = apusEnvironmentValue(named: "REDIS") ?? apusEnvironmentValue(named: "REGISTRY")
        options.seeds = apusEnvironmentList(named: "SEEDS")
        options.cluster = apusEnvironmentValue(named: "CLUSTER") ?? options.cluster
        options.clusterKey = apusEnvironmentValue(named: "CLUSTER_KEY")
        let yesOrNo = SettingSyntax.yesOrNo
        let isTrusted = ["TRUSTED_NETWORK", "OPEN"].compactMap {
            parsedValue(named: $0, expected: yesOrNo.expected, parse: yesOrNo.parse)
        }
        options.isTrustedNetwork = isTrusted.first ?? false
        let tokens = parsedValue(named: "TOKENS", expected: "auto or required") {
            ["auto": false, "required": true][$0]
        }
        options.requiresTokens = tokens ?? false
        let slots = parsedValue(named: "SLOTS", expected: "a number") { Int($0) }
        options.slots = slots
        options.zone = apusEnvironmentValue(named: "ZONE")
        options.maxMemory = apusEnvironmentValue(named: "MAX_MEMORY")
        return options
    }
}

/// An error that describes an invalid node option, or the reason why a running node had to stop.
public struct InvalidOption: Error, Sendable, CustomStringConvertible {
    /// Names the option or the failure.
    public let description: String
}
