import ApusPrimitives
import ApusService
import ApusViews
import ApusWire
import Synchronization

/// What the HTTP server needs to check tokens. They are a part of the settings, and change as those do.
extension NodeService {
    var tokenRules: TokenRules? { node.tokenRules }

    var knowsNewestSettings: Bool { node.permit.isOpen(for: node.permit.pass, at: node.scheduler.boottime) }

    func hindranceToTokens() async -> Hindrance? {
        guard let view = node.view, !view.settings.tellsOfTokens else { return nil }
        return await hindrance(to: Limits.vocabularyOfTokens, in: view)
    }

    func noteTokenless(_ host: String) { node.tokenless.note(host, at: node.now) }

    func tokenless() async -> TokenlessReport {
        let (answers, missing) = await node.callOthers(.tokenless, (), within: Limits.statusPatience)
        let hosts = Set(answers.values.joined()).union(node.tokenless.hosts(at: node.now))
        return TokenlessReport(hosts: hosts.sorted(), missing: missing)
    }
}

/// The hosts that have asked this node without a token in the last hour. For any thread.
final class TokenlessHosts: Sendable {
    private let seen = Mutex(
        Table<String, Instant>(
            "hosts_without_token", limit: Limits.tokenlessHosts, age: .seconds(3600), whenFull: .dropOldest))

    func note(_ host: String, at now: Instant) {
        seen.withLock { seen in
            // Most requests only look: setting an entry costs more.
            if let last = seen.value(of: host, at: now), now - last < .seconds(10) { return }
            seen.set(host, to: now, at: now)
        }
    }

    func hosts(at now: Instant) -> [String] { seen.withLock { $0.all(at: now).map(\.key) } }
    func figure(at now: Instant) -> TableFigure { seen.withLock { $0.figure(at: now) } }
}

extension Call {
    static var tokenless: Call<Void, [String]> {
        let host = Codec<String>({ $0.string($1) }, { try $0.string(upTo: 255, "host") })
        let hosts = Codec<[String]>.array(of: host, upTo: Limits.tokenlessHosts, "hosts")
        return .init(.tokenless, from: .members, .none, hosts, in: \.fence) { fence, _, _ in
            fence.node.tokenless.hosts(at: fence.node.now)
        }
    }
}

extension OwnedQueue {
    /// Tokens whose end is near. One that was made for a short time is meant to end.
    var expiringTokens: [String] {
        let now = node.timestamp
        return (view?.settings.tokens ?? []).compactMap { token in
            guard let end = token.expiresAt, now < end, end - now <= Limits.tokenWarning,
                end - token.createdAt > Limits.tokenWarning
            else { return nil }
            return
                "API token \(token.name) expires at \(end.rfc3339); give its clients a new token, then revoke the old one"
        }
    }
}

extension Limits {
    fileprivate static let tokenlessHosts = 1000
    fileprivate static let tokenWarning = Duration.seconds(14 * 86_400)
}
