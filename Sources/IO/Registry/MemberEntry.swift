import ApusPrimitives
import FoundationEssentials

/// A member's entry in Redis, stored as JSON so that operators can read it.
struct MemberEntry: Codable {
    var cluster: String?
    var name: String
    var generation: UInt64
    var gossip: String
    var peer: String
    var http: String

    static func encode(_ member: RegisteredMember) throws(RegistryError) -> [UInt8] {
        let entry = MemberEntry(
            cluster: member.cluster?.description, name: member.name.rawValue, generation: member.generation.rawValue,
            gossip: member.gossip.description, peer: member.peer.description, http: member.http.description)
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        do {
            return Array(try encoder.encode(entry))
        } catch {
            throw .malformed("cannot encode the Redis entry of \(member.name) as JSON: \(error)")
        }
    }

    /// Encodes a nil `cluster` as null instead of omitting it.
    func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        try container.encode(cluster, forKey: .cluster)
        try container.encode(name, forKey: .name)
        try container.encode(generation, forKey: .generation)
        try container.encode(gossip, forKey: .gossip)
        try container.encode(peer, forKey: .peer)
        try container.encode(http, forKey: .http)
    }

    /// Decodes a member's entry. Returns nil if the entry is malformed or its name is not `expectedName`.
    static func decode(_ bytes: [UInt8], expectedName: NodeName) -> RegisteredMember? {
        guard bytes.count <= Limits.registryMemberBytes else { return nil }
        // Dropped: the decoding error, because the caller counts a nil result as a malformed entry.
        guard let entry = try? JSONDecoder().decode(MemberEntry.self, from: Data(bytes)),
            entry.name == expectedName.rawValue,
            let gossip = Address(entry.gossip), let peer = Address(entry.peer), let http = Address(entry.http)
        else { return nil }
        var cluster: ClusterID?
        if let text = entry.cluster {
            guard let id = ClusterID(text) else { return nil }
            cluster = id
        }
        return RegisteredMember(
            cluster: cluster, name: expectedName, generation: Generation(entry.generation), gossip: gossip, peer: peer,
            http: http)
    }
}
