import ApusPrimitives

extension Limits {
    /// Commands that wait for Redis's answer.
    static let registryCommands = 8192
    /// Bytes of these commands.
    static let registryBytes = 64 << 20
    /// One reply of Redis: a result's document with all that belongs to it, and room.
    static let registryReplyBytes = 24 << 20
    /// An error: in some of them Redis explains at length what to do.
    static let registryErrorBytes = 800
    /// Elements of one array in a reply.
    static let registryReplyElements = 16_384
    /// Arrays nested in one reply. hiredis 0.14 has this limit itself; hiredis 1.x has none.
    static let registryReplyDepth = 7
    /// One member's entry.
    static let registryMemberBytes = 4096
    /// Names of members, the dead of the last moments included.
    static let registryMemberKeys = 4096
    /// One result's document: the result and the error, escaped, with what surrounds them.
    package static let registryDocumentBytes = 20 << 20
    /// Servers of a Redis Cluster that a client remembers for failover.
    static let registryServers = 16
    /// Databases of a Redis.
    static let redisDatabase = 1_000_000
}
