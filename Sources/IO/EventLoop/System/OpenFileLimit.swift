import Glibc

/// How many files this process may have open, and which part of them each use may take. So clients cannot take those that the
/// journal, other nodes and programs need: without one for its timers the runtime itself would end the process.
public struct OpenFileLimit: Hashable, Sendable {
    public let limit: Int

    public init(limit: Int) { self.limit = limit }

    /// Connections of clients. The third part that is left to nobody is the node's own.
    public var maxClientConnections: Int { limit * 3 / 8 }
    /// Connections of handlers to others.
    public var maxOutboundConnections: Int { limit * 3 / 16 }
    /// Programs that run at a time, with the pipes of each.
    public var maxPrograms: Int { limit / 4 / Self.descriptorsPerProgram }

    private static let descriptorsPerProgram = 4

    /// For a sentence about a limit that was met.
    public static var advice: String {
        """
        this process is limited to \(current.limit) open files; raise `ulimit -n` (systemd: LimitNOFILE=, \
        containers: --ulimit nofile=)
        """
    }

    /// As it is now.
    public static var current: OpenFileLimit {
        var limit = rlimit()
        guard getrlimit(resource, &limit) == 0 else { return OpenFileLimit(limit: 1024) }
        return OpenFileLimit(limit: Int(clamping: limit.rlim_cur))
    }

    /// As many as the system allows: shells start with far fewer than a node with many clients has.
    public static func raiseToMaximum() -> OpenFileLimit {
        var limit = rlimit()
        guard getrlimit(resource, &limit) == 0 else { return current }
        let wanted = min(limit.rlim_max, 65_536)
        if limit.rlim_cur < wanted {
            limit.rlim_cur = wanted
            // Dropped: it stays as it is, and what is returned says so.
            _ = setrlimit(resource, &limit)
        }
        return current
    }

    private static var resource: __rlimit_resource_t { __rlimit_resource_t(UInt32(RLIMIT_NOFILE.rawValue)) }
}
