import Foundation
import Synchronization

/// The nodes of a cluster, and what is known about their health. All requests go to the current node until it fails.
final class NodeList: Sendable {
    /// The range of `failoverTime`.
    private static let failoverTimes = Duration.milliseconds(400)...Duration.seconds(10)

    private struct State {
        var current: Int
        var failoverTime = failoverTimes.lowerBound
    }

    /// Without a trailing slash. They may have a path, because a proxy may serve the nodes under a prefix.
    let urls: [String]
    /// The value of the `Authorization` header. Nil if there is no API token.
    let authorization: String?
    let keys = KeyGenerator()
    private let state: Mutex<State>

    /// Creates a list that starts with a random node.
    ///
    /// - Parameters:
    ///   - nodes: URLs such as `http://127.0.0.1:8000`. If empty, the comma-separated URLs in `APUS_URL` are used.
    ///   - token: The API token. If nil, `APUS_TOKEN` is used.
    init(_ nodes: [String], token: String?) throws(Refused) {
        let environment = ProcessInfo.processInfo.environment
        urls = try Self.parseURLs(
            commaSeparated: nodes.isEmpty ? environment["APUS_URL"] ?? "" : nodes.joined(separator: ","))
        authorization = try Self.authorization(token: token ?? environment["APUS_TOKEN"] ?? "")
        state = Mutex(State(current: Int.random(in: urls.indices)))
    }

    var current: Int { state.withLock { $0.current } }

    /// How long a node may be silent before an idempotent request checks that the node is alive. It follows recent
    /// response times, so that a slow or distant cluster does not get every request several times.
    var failoverTime: Duration { state.withLock { $0.failoverTime } }

    func recordLatency(_ latency: Duration) {
        state.withLock { $0.failoverTime = Self.clamped(max(latency * 2, $0.failoverTime / 2)) }
    }

    /// Moves on from a node that did not respond within `failoverTime` or longer. The next node gets twice that time,
    /// in case the network is just slow.
    func recordSilence(of node: Int, failoverTime: Duration) {
        state.withLock { $0.failoverTime = Self.clamped(max($0.failoverTime, failoverTime * 2)) }
        recordFailure(of: node)
    }

    /// Moves on to the next node, unless a concurrent request has already done so.
    func recordFailure(of node: Int) {
        // Keys that belong to a dead or full node would delay every later submission.
        keys.reset()
        state.withLock { if $0.current == node { $0.current = (node + 1) % urls.count } }
    }

    private static func clamped(_ time: Duration) -> Duration {
        min(max(time, failoverTimes.lowerBound), failoverTimes.upperBound)
    }

    private static func parseURLs(commaSeparated list: String) throws(Refused) -> [String] {
        let urls = list.split(separator: ",").map { $0.trimmingCharacters(in: .whitespaces.union(["/"])) }
        for text in urls {
            guard let url = URL(string: text), url.scheme == "http" || url.scheme == "https", url.host != nil else {
                throw Refused(
                    status: 0,
                    detail: "\"\(text)\" is not a valid node URL; expected a URL such as http://127.0.0.1:8000")
            }
        }
        guard !urls.isEmpty else {
            throw Refused(
                status: 0, detail: "no node URL is configured; pass one such as http://127.0.0.1:8000, or set APUS_URL")
        }
        return urls
    }

    private static func authorization(token: String) throws(Refused) -> String? {
        // A token often comes from a secret file that ends with a newline.
        let token = token.trimmingCharacters(in: .whitespacesAndNewlines)
        guard !token.isEmpty else { return nil }
        guard token.hasPrefix("apus_"), token.utf8.allSatisfy({ (0x21...0x7E).contains($0) }) else {
            throw Refused(
                status: 0,
                detail: """
                    the API token (APUS_TOKEN) is malformed; it must start with apus_ and contain only \
                    printable ASCII characters without spaces
                    """)
        }
        return "Bearer \(token)"
    }
}
