import ApusEventLoop
import ApusNodeCore
import ApusPrimitives
import Dispatch
import Glibc
import Logging

extension Seed {
    /// Resolves the seed's host name, blocking the calling thread.
    init(resolving name: Address) {
        self.init(
            name: name, addresses: resolveIPAddresses(ofHost: name.host).map { Address(host: $0, port: name.port) })
    }
}

/// Resolves the seeds' host names repeatedly until the node has joined. An orchestrator publishes a node's name only
/// after that node has started.
struct SeedResolver {
    let node: Node
    let logger: Logger

    private static let interval = Duration.seconds(1)

    func resolveUntilJoined(startingWith initialSeeds: [Seed]) async {
        guard initialSeeds.contains(where: { !isNumericHost($0.name.host) }) else { return }
        for seed in initialSeeds where seed.addresses.isEmpty {
            logger.warning("cannot resolve seed \(seed.name) yet; retrying")
        }
        var known = initialSeeds
        while !Task.isCancelled, await node.service.health.notReadyReason() != nil {
            do { try await Task.sleep(for: Self.interval) } catch { return }
            let found = await withCheckedContinuation { continuation in
                DispatchQueue.global().async {
                    continuation.resume(returning: initialSeeds.map { Seed(resolving: $0.name) })
                }
            }
            guard found != known else { continue }
            known = found
            node.setSeeds(found)
        }
    }
}

/// Resolves a host name to IP addresses. Returns an empty array if the name is unknown.
private func resolveIPAddresses(ofHost name: String) -> [String] {
    if isNumericHost(name) { return [name] }
    var hints = addrinfo()
    hints.ai_socktype = Int32(SOCK_DGRAM.rawValue)
    var list: UnsafeMutablePointer<addrinfo>?
    guard getaddrinfo(name, nil, &hints, &list) == 0 else { return [] }
    defer { freeaddrinfo(list) }
    var hosts: [String] = []
    var next = list
    while let entry = next?.pointee {
        next = entry.ai_next
        var text = [CChar](repeating: 0, count: Int(NI_MAXHOST))
        let code = getnameinfo(
            entry.ai_addr, entry.ai_addrlen, &text, socklen_t(text.count), nil, 0, NI_NUMERICHOST)
        let host = String(decoding: text.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
        if code == 0, !hosts.contains(host) { hosts.append(host) }
    }
    return hosts
}
