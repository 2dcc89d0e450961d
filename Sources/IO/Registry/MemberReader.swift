import ApusPrimitives

/// Lists the registered members once: reads their names from an index key, and then their entries in pages. The cost is
/// independent of the other keys in Redis.
final class MemberReader {
    /// The number of entries read with one command.
    private static let pageSize = 256

    private let client: RedisClient
    private let prefix: String
    private let index: String
    private let cluster: ClusterID?
    private let completion: RegistryCompletion<MemberListing>
    private var names: [NodeName] = []
    /// Names in the index whose entries have expired.
    private var expiredNames: [NodeName] = []
    private var listing = MemberListing(members: [])

    /// Creates a reader.
    ///
    /// - Parameters:
    ///   - prefix: The key prefix of the member entries.
    ///   - index: The key of the set of member names.
    init(
        _ client: RedisClient, prefix: String, index: String, cluster: ClusterID?,
        _ completion: @escaping RegistryCompletion<MemberListing>
    ) {
        self.client = client
        self.prefix = prefix
        self.index = index
        self.cluster = cluster
        self.completion = completion
    }

    func start() {
        client.send(["SMEMBERS", .text(index)]) { [self] result in
            switch result {
            case .failure(let error): completion(.failure(error))
            case .success(let reply): startReadingMembers(listedIn: reply)
            }
        }
    }

    private func startReadingMembers(listedIn reply: RedisValue) {
        if case .error(let text) = reply { return completion(.failure(.refused("Redis rejected SMEMBERS: \(text)"))) }
        guard case .array(let parts) = reply else {
            return completion(.failure(.malformed("unexpected Redis reply to SMEMBERS: \(reply.kind)")))
        }
        guard parts.count <= Limits.registryMemberKeys else {
            return completion(
                .failure(.malformed("Redis lists more than \(Limits.registryMemberKeys) cluster members")))
        }
        for part in parts {
            if case .bytes(let bytes) = part, let name = NodeName(String(decoding: bytes, as: UTF8.self)) {
                names.append(name)
            } else {
                listing.malformed += 1
            }
        }
        names.sort()
        readMemberPage(startingAt: 0)
    }

    /// Removes the names of expired members from the index, and completes the listing. If a live member's name is
    /// removed by a race, the member adds it back when it next renews its registration.
    private func pruneExpiredNamesAndFinish() {
        guard !expiredNames.isEmpty else { return completion(.success(listing)) }
        client.send(["SREM", .text(index)] + expiredNames.map { .text($0.rawValue) }) { [self] result in
            switch result {
            case .success(.error(let text)): listing.cleanupError = .refused("Redis rejected SREM: \(text)")
            case .success: break
            case .failure(let error): listing.cleanupError = error
            }
            completion(.success(listing))
        }
    }

    private func readMemberPage(startingAt start: Int) {
        guard start < names.count else { return pruneExpiredNamesAndFinish() }
        let page = names[start..<min(start + Self.pageSize, names.count)]
        client.send(["MGET"] + page.map { .text(prefix + $0.rawValue) }) { [self] result in
            switch result {
            case .failure(let error): return completion(.failure(error))
            case .success(let reply):
                if case .error(let text) = reply {
                    return completion(.failure(.refused("Redis rejected MGET: \(text)")))
                }
                guard case .array(let values) = reply, values.count == page.count else {
                    return completion(.failure(.malformed("unexpected Redis reply to MGET: \(reply.kind)")))
                }
                for (name, value) in zip(page, values) { addMemberToListing(from: value, named: name) }
                readMemberPage(startingAt: start + Self.pageSize)
            }
        }
    }

    private func addMemberToListing(from value: RedisValue, named name: NodeName) {
        switch value {
        case .bytes(let bytes):
            guard let member = MemberEntry.decode(bytes, expectedName: name) else { return listing.malformed += 1 }
            if let cluster, let theirs = member.cluster, theirs != cluster { return listing.foreign += 1 }
            listing.members.append(member)
        // MGET returns nil if the member's entry has expired, and also if the key holds another data type.
        case .null: expiredNames.append(name)
        case .integer, .error, .array: listing.malformed += 1
        }
    }
}
