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

    private static let installed = Mutex<Credentials?>(nil)

    /// Those of this process. Verbs that begin without `ClientOptions` ask nodes of this machine.
    static var current: Credentials {
        get throws { try installed.withLock { $0 } ?? Credentials(ProcessInfo.processInfo.environment) }
    }

    /// From now on they are those of every request.
    func install() { Self.installed.withLock { $0 = self } }

    init(_ environment: [String: String], isInsecure: Bool = false) throws(CommandFailure) {
        self.isInsecure = isInsecure
        // Files of secrets mostly end with a line end.
        let providedToken = (environment["APUS_TOKEN"] ?? "").trimmingCharacters(in: .whitespacesAndNewlines)
        if !providedToken.isEmpty {
            guard providedToken.wholeMatch(of: /apus_[A-Za-z0-9._-]+/) != nil else {
                throw CommandFailure(
                    "APUS_TOKEN is not a valid API token; expected the value that `\(programName) tokens create` printed, which starts with apus_",
                    code: 2)
            }
            token = providedToken
        } else if let setting = environment["APUS_CLUSTER_KEY"], !setting.isEmpty {
            do {
                token = try KeyRing.read(setting: setting).first.rootToken
            } catch {
                throw CommandFailure("APUS_CLUSTER_KEY \(error)", code: 2)
            }
        }
    }

    /// Refuses to go on if the token would cross a network in plain.
    func requireSecureTransport(to nodes: [String]) throws(CommandFailure) {
        guard token != nil, let node = nodes.first(where: { !canSendToken(to: $0) }) else { return }
        throw CommandFailure(
            "refusing to send the API token to \(node) unencrypted; use https://, or pass --insecure if you trust the network",
            code: 2)
    }

    /// Members that a verb has learnt of by itself get no token if `check` would refuse them.
    func addAuthorization(_ headers: inout HTTPFields, for node: String) {
        if let token = token ?? LocalClusterDirectory().rootToken(for: node), canSendToken(to: node) {
            headers[.authorization] = "Bearer \(token)"
        }
    }

    private func canSendToken(to node: String) -> Bool {
        guard let parts = URLComponents(string: node), let name = parts.host?.lowercased() else { return false }
        let host = name.trimmingCharacters(in: ["[", "]"])
        return isInsecure || parts.scheme == "https" || host == "localhost"
            || isNumericHost(host)
                && (host.hasPrefix("127.") || host == "::1" || localInterfaceAddresses().contains(host))
    }
}
