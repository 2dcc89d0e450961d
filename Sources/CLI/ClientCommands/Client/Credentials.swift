import ApusEventLoop
import ApusSecurity
import Foundation
import HTTPTypes
import Synchronization

/// The API token that commands send: `APUS_TOKEN` if it is set, or else the root token derived from `APUS_CLUSTER_KEY`
/// or from the key of a private local cluster.
struct Credentials: Sendable {
    var token: String?
    /// True if the token may be sent to other machines without TLS.
    var isInsecure = false

    private static let installed = Mutex<Credentials?>(nil)

    /// The credentials that this process sends with its requests: those set by `install()`, or else those from the
    /// environment. The fallback serves commands without `ClientOptions`, which contact only local nodes.
    static var current: Credentials {
        get throws { try installed.withLock { $0 } ?? Credentials(ProcessInfo.processInfo.environment) }
    }

    /// Makes all later requests of this process use these credentials.
    func install() { Self.installed.withLock { $0 = self } }

    init(_ environment: [String: String], isInsecure: Bool = false) throws(CommandFailure) {
        self.isInsecure = isInsecure
        // Trim the token, because it often comes from a secret file that ends with a newline.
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
                token = try KeyRing.load(fromPathOrKeys: setting).first.rootToken
            } catch {
                throw CommandFailure("APUS_CLUSTER_KEY \(error)", code: 2)
            }
        }
    }

    /// Throws if the token would be sent unencrypted to another machine.
    func requireSecureTransport(toNodeURLs nodes: [String]) throws(CommandFailure) {
        guard token != nil, let node = nodes.first(where: { !isSafeToSendToken(toNodeURL: $0) }) else { return }
        throw CommandFailure(
            "refusing to send the API token to \(node) unencrypted; use https://, or pass --insecure if you trust the network",
            code: 2)
    }

    /// Adds the `Authorization` header, unless there is no token or it would travel unencrypted to another machine
    /// without `--insecure`. This check also covers nodes that the command discovered by itself.
    func addAuthorization(to headers: inout HTTPFields, forNodeURL node: String) {
        // A login in the URL is for a reverse proxy, which must then add the token. The libraries do the same.
        guard URLComponents(string: node)?.user == nil else { return }
        if let token = token ?? LocalClusterDirectory().rootToken(forNodeURL: node), isSafeToSendToken(toNodeURL: node)
        {
            headers[.authorization] = "Bearer \(token)"
        }
    }

    private func isSafeToSendToken(toNodeURL node: String) -> Bool {
        guard let parts = URLComponents(string: node), let name = parts.host?.lowercased() else { return false }
        let host = name.trimmingCharacters(in: ["[", "]"])
        return isInsecure || parts.scheme == "https" || host == "localhost"
            || isNumericHost(host)
                && (host.hasPrefix("127.") || host == "::1" || localInterfaceAddresses().contains(host))
    }
}
