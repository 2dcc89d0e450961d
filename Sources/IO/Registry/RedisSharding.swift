import ApusPrimitives

/// Detects a sharded Redis, and reads the addresses of its servers from replies.
enum RedisSharding {
    /// Returns a no-op script command that names keys in different hash slots.
    ///
    /// The reply shows whether hash tags are needed. `INFO` is not reliable for this: its fields differ between
    /// vendors, an ACL may deny it, and a sharding proxy may report a standalone server.
    static func crossSlotProbeCommand(keyPrefix: String) -> [RedisPart] {
        ["EVAL", "return 0", "3"] + ["sentinel", "uuid", "members"].map { RedisPart.text(keyPrefix + $0) }
    }

    /// Returns whether Redis is sharded, so that keys that are used together need a hash tag.
    ///
    /// - Parameter serverMode: The server's mode according to `INFO`. Nil if the command is denied or the field is
    ///   missing.
    static func needsHashTags(probeReply: RedisValue?, serverMode: [UInt8]?) -> Bool {
        guard serverMode != Array("cluster".utf8) else { return true }
        guard case .error(let text)? = probeReply else { return false }
        let codes = text.split(separator: " ").prefix(2)
        // A key permission error can also indicate sharding: Redis checks the ACL before the hash slots, and the ACL of
        // a sharded Redis may allow only keys with a hash tag.
        return codes.contains { ["CROSSSLOT", "MOVED", "ASK", "CLUSTERDOWN"].contains(String($0)) }
            || serverMode == nil && codes.contains("NOPERM")
                && text.split(separator: " ").contains { $0.hasPrefix("key") }
    }

    /// Returns the hash slot of a key without a hash tag: its CRC-16 (XMODEM) modulo 16,384.
    static func hashSlot(ofUntaggedKey key: [UInt8]) -> UInt16 {
        var crc: UInt16 = 0
        for byte in key {
            var mixed = crc >> 8 ^ UInt16(byte)
            mixed ^= mixed >> 4
            crc = crc << 8 ^ mixed << 12 ^ mixed << 5 ^ mixed
        }
        return crc % 16_384
    }

    /// Returns the address in a redirect error such as `MOVED 3999 10.0.0.7:6381`, or nil for any other error. Redis
    /// writes IPv6 hosts without brackets.
    ///
    /// - Parameter sender: The server that sent the error.
    static func redirectAddress(inError error: String, from sender: Address) -> Address? {
        let words = error.split(separator: " ")
        guard words.count == 3, words[0] == "MOVED", let colon = words[2].lastIndex(of: ":") else { return nil }
        return serverAddress(host: words[2][..<colon], port: Int64(words[2][colon...].dropFirst()), reportedBy: sender)
    }

    /// Returns up to `Limits.registryServers` primaries and replicas from a reply to `CLUSTER SLOTS`. Returns an empty
    /// list for any other reply.
    static func serverAddresses(inClusterSlotsReply reply: RedisValue?, from sender: Address) -> [Address] {
        guard case .array(let ranges)? = reply else { return [] }
        var servers: [Address] = []
        for case .array(let range) in ranges {
            for case .array(let server) in range where server.count >= 2 && servers.count < Limits.registryServers {
                guard case .integer(let port) = server[1] else { continue }
                let host = if case .bytes(let bytes) = server[0] { String(decoding: bytes, as: UTF8.self) } else { "" }
                if let found = serverAddress(host: host[...], port: port, reportedBy: sender), !servers.contains(found)
                {
                    servers.append(found)
                }
            }
        }
        return servers
    }

    /// Returns the address of a server that `sender` reported. An empty host stands for the sender's own host. Returns
    /// nil if the port or host is invalid, or the host is `?` (unknown).
    private static func serverAddress(host: Substring, port: Int64?, reportedBy sender: Address) -> Address? {
        guard let port = port.flatMap({ UInt16(exactly: $0) }), port > 0, host != "?",
            host.utf8.count <= Limits.hostBytes
        else { return nil }
        return Address(host: host.isEmpty ? sender.host : host.filter { $0 != "[" && $0 != "]" }, port: port)
    }
}
