import ApusPrimitives

/// Detects a sharded Redis, and reads the addresses of its servers from replies.
enum RedisSharding {
    /// Two scripts that do nothing: the first names keys in different hash slots, the second the same keys with a hash tag.
    ///
    /// The replies show whether hash tags are needed. `INFO` does not always: its fields differ between vendors, an ACL may deny it,
    /// and a sharding proxy may report a standalone server.
    static func probes(plainPrefix: String, taggedPrefix: String) -> [[RedisPart]] {
        [plainPrefix, taggedPrefix].map { prefix in
            ["EVAL", "return 0", "3"] + ["sentinel", "uuid", "members"].map { RedisPart.text(prefix + $0) }
        }
    }

    /// - Parameters:
    ///   - plain: the reply to the first probe.
    ///   - tagged: the reply to the second probe.
    static func needsHashTags(plain: RedisValue?, tagged: RedisValue?) -> Bool {
        func isError(_ reply: RedisValue?, _ codes: Substring...) -> Bool {
            guard case .error(let text)? = reply else { return false }
            return text.split(separator: " ").prefix(2).contains(where: codes.contains)
        }
        // Redis checks the ACL before the slots, and the ACL of a sharded Redis may allow only tagged keys.
        return isError(plain, "CROSSSLOT", "MOVED", "ASK", "CLUSTERDOWN")
            || isError(plain, "NOPERM") && !isError(tagged, "NOPERM")
    }

    /// The address in `MOVED 3999 10.0.0.7:6381`. An IPv6 host has no brackets there.
    ///
    /// - Parameter sender: the server that sent the error.
    static func redirect(in error: String, from sender: Address) -> Address? {
        let words = error.split(separator: " ")
        guard words.count == 3, words[0] == "MOVED", let colon = words[2].lastIndex(of: ":") else { return nil }
        return address(host: words[2][..<colon], port: Int64(words[2][colon...].dropFirst()), from: sender)
    }

    /// The primaries and replicas in a reply to `CLUSTER SLOTS`, up to `Limits.registryServers`. Empty for any other reply.
    static func servers(in reply: RedisValue?, from sender: Address) -> [Address] {
        guard case .array(let ranges)? = reply else { return [] }
        var servers: [Address] = []
        for case .array(let range) in ranges {
            for case .array(let server) in range where server.count >= 2 && servers.count < Limits.registryServers {
                guard case .integer(let port) = server[1] else { continue }
                let host = if case .bytes(let bytes) = server[0] { String(decoding: bytes, as: UTF8.self) } else { "" }
                if let found = address(host: host[...], port: port, from: sender), !servers.contains(found) {
                    servers.append(found)
                }
            }
        }
        return servers
    }

    /// An empty host means the sender's host, and `?` means that the sender does not know it.
    private static func address(host: Substring, port: Int64?, from sender: Address) -> Address? {
        guard let port = port.flatMap({ UInt16(exactly: $0) }), port > 0, host != "?",
            host.utf8.count <= Limits.hostBytes
        else { return nil }
        return Address(host: host.isEmpty ? sender.host : host.filter { $0 != "[" && $0 != "]" }, port: port)
    }
}
