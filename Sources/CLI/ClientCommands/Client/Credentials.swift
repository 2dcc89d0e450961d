import ApusEventLoop
import ApusSecurity
import Foundation
import HTTPTypes
import Synchronization

/// The token that the verbs send: that of `APUS_TOKEN`, or else the operator's, made of `APUS_CLUSTER_KEY` or of a private local cluster's key.
struct Credentials: Sendable {
    var token: String?
    /// It is sent to other machines without TLS, too.
    var isInsecure = false

    private static let chosen = Mutex<Credentials?>(nil)

    /// Those of this process. Verbs that begin without `ClientOptions` ask nodes of this machine.
    static var current: Credentials {
        get throws { try chosen.withLock { $0 } ?? Credentials(ProcessInfo.processInfo.environment) }
    }

    /// From now on they are those of every request.
    func use() { Self.chosen.withLock { $0 = self } }

    init(_ environment: [String: String], isInsecure: Bool = false) throws(CommandFailure) {
        self.isInsecure = isInsecure
        // Files of secrets mostly end with a line end.
        let said = (environment["APUS_TOKEN"] ?? "").trimmingCharacters(in: .whitespacesAndNewlines)
        if !said.isEmpty {
            guard said.wholeMatch(of: /apus_[A-Za-z0-9._-]+/) != nil else {
                throw CommandFailure(
                    "APUS_TOKEN is not a valid API token; expected the value that `\(calledAs) tokens create` printed, which starts with apus_",
                    code: 2)
            }
            token = said
        } else if let setting = environment["APUS_CLUSTER_KEY"], !setting.isEmpty {
            do {
                token = try KeyRing.read(setting: setting).first.rootToken
            } catch {
                throw CommandFailure("APUS_CLUSTER_KEY \(error)", code: 2)
            }
        }
    }

    /// Refuses to go on if the token would cross a network in plain.
    func check(_ nodes: [String]) throws(CommandFailure) {
        guard token != nil, let node = nodes.first(where: { !maySend(to: $0) }) else { return }
        throw CommandFailure(
            "refusing to send the API token to \(node) unencrypted; use https://, or pass --insecure if you trust the network",
            code: 2)
    }

    /// Members that a verb has learnt of by itself get no token if `check` would refuse them.
    func sign(_ headers: inout HTTPFields, for node: String) {
        if let token = token ?? ClusterFolder().rootToken(for: node), maySend(to: node) {
            headers[.authorization] = "Bearer \(token)"
        }
    }

    private func maySend(to node: String) -> Bool {
        guard let parts = URLComponents(string: node), let name = parts.host?.lowercased() else { return false }
        let host = name.trimmingCharacters(in: ["[", "]"])
        return isInsecure || parts.scheme == "https" || host == "localhost"
            || isNumericHost(host) && (host.hasPrefix("127.") || host == "::1" || ownAddresses().contains(host))
    }
}
