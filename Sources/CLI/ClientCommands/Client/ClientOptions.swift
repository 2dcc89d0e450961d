import ArgumentParser
import Foundation

/// The options of every client command: which cluster to use, and the output format.
struct CommonOptions: ParsableArguments {
    @Flag(help: "Print the output and any error as JSON.")
    var json = false

    @OptionGroup var cluster: ClientOptions

    /// Prints the response body if `--json` is set, and the human-readable message otherwise.
    func printResponse(_ response: ClusterClient.Response, orMessage message: @autoclosure () -> String) {
        printResponse(response, orLines: json ? [] : [message()].filter { !$0.isEmpty })
    }

    func printResponse(_ response: ClusterClient.Response, orLines: [String]) {
        guard json else { return ApusClientCommands.printOutput(orLines) }
        if !response.body.isEmpty { ApusClientCommands.printJSON(response.body) }
    }
}

/// Selects the cluster that a client command connects to: `--node`, then `APUS_URL`, then the local cluster.
struct ClientOptions: ParsableArguments {
    @Option(
        name: .long,
        help: ArgumentHelp(
            "The URL of any node, or several URLs separated by commas. (default: APUS_URL, or the local cluster)",
            valueName: "url"))
    var node: String?

    @Flag(help: "Allow sending the API token to other machines over unencrypted HTTP.")
    var insecure = false

    func makeClient() throws -> ClusterClient {
        let credentials = try Credentials(ProcessInfo.processInfo.environment, isInsecure: insecure)
        credentials.install()
        if let url = node ?? ProcessInfo.processInfo.environment["APUS_URL"], !url.isEmpty {
            // Several URLs are separated by commas, as in the client libraries.
            let nodes = try url.split { $0 == "," || $0.isWhitespace }.map { try Self.parseNodeURL(String($0)) }
            try credentials.requireSecureTransport(toNodeURLs: nodes)
            return ClusterClient(nodes: nodes)
        }
        return try Self.makeLocalClusterClient()
    }

    /// Creates a client for a long-running command, which must keep working while nodes join and leave.
    func makeWatchClient() throws -> WatchClient {
        guard isLocal else { return WatchClient(try makeClient()) }
        return WatchClient(try makeClient(), refresh: { try Self.makeLocalClusterClient() })
    }

    private static func makeLocalClusterClient() throws -> ClusterClient {
        // Stopped nodes are skipped, because another cluster may now be using their ports.
        let running = try requireLocalCluster().nodes.filter { $0.process?.isAlive == true }
        return ClusterClient(nodes: running.map(\.url))
    }

    private static func requireLocalCluster() throws -> LocalClusterState {
        try LocalClusterDirectory().requireState(
            advice: "pass a node's URL with --node or in APUS_URL, or start a local cluster with")
    }

    /// The local cluster, or nil if the command connects to a URL.
    func localCluster() throws -> LocalClusterState? { isLocal ? try Self.requireLocalCluster() : nil }

    var isLocal: Bool { node == nil && (ProcessInfo.processInfo.environment["APUS_URL"] ?? "").isEmpty }

    /// Validates a node URL, adds `http://` if the scheme is missing, and removes a trailing slash. A path is the prefix
    /// under which a reverse proxy serves the API.
    static func parseNodeURL(_ text: String) throws -> String {
        let url = text.contains("://") ? text : "http://" + text
        guard let parts = URLComponents(string: url), parts.scheme == "http" || parts.scheme == "https",
            let host = parts.host, !host.isEmpty, parts.query == nil, parts.fragment == nil
        else { throw CommandFailure("`\(text)` is not a valid node URL; expected http://HOST:PORT", code: 2) }
        return url.replacing(/\/+$/, with: "")
    }
}
