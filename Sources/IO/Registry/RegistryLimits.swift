import ApusPrimitives

extension Limits {
    /// The maximum number of commands that wait for a reply from Redis.
    static let registryCommands = 8192
    /// The maximum total size in bytes of the commands that wait for a reply from Redis.
    static let registryBytes = 64 << 20
    /// The size limit for one Redis reply: the largest result document, plus headroom.
    static let registryReplyBytes = 24 << 20
    /// The maximum number of bytes kept from a Redis error reply. Some errors include lengthy advice.
    static let registryErrorBytes = 800
    /// The maximum number of elements of one array in a reply.
    static let registryReplyElements = 16_384
    /// The maximum nesting depth of arrays in a reply. hiredis 0.14 has this limit itself; hiredis 1.x has none.
    static let registryReplyDepth = 7
    /// The maximum size in bytes of one member's entry in Redis.
    static let registryMemberBytes = 4096
    /// The maximum number of names in the member index, including recently expired members.
    static let registryMemberKeys = 4096
    /// The size limit for one result document, including the escaped result, the error and the other task fields.
    package static let registryDocumentBytes = 20 << 20
    /// The maximum number of Redis Cluster servers that a client remembers for failover.
    static let registryServers = 16
    /// The highest Redis database number that a URL may specify.
    static let redisDatabase = 1_000_000
}
