import Glibc

/// The process's limit on open files, and how that limit is divided among client connections, outbound connections and
/// child programs.
///
/// Dividing the limit prevents clients from using up the descriptors that the journal, peer connections and child
/// programs need. The Swift runtime also terminates the process if it cannot get a descriptor for its timers.
public struct OpenFileLimit: Hashable, Sendable {
    public let limit: Int

    public init(limit: Int) { self.limit = limit }

    /// The maximum number of client connections: three eighths of the open file limit. The descriptors that are not
    /// assigned to clients, outbound connections or child programs are left for the node itself.
    public var maxClientConnections: Int { limit * 3 / 8 }
    /// The maximum number of outbound connections that task handlers may open.
    public var maxOutboundConnections: Int { limit * 3 / 16 }
    /// The maximum number of concurrent child programs, each of which needs several pipes.
    public var maxPrograms: Int { limit / 4 / Self.descriptorsPerProgram }

    private static let descriptorsPerProgram = 4

    /// Advice on raising the limit, for error messages.
    public static var advice: String {
        """
        this process is limited to \(current.limit) open files; raise `ulimit -n` (systemd: LimitNOFILE=, \
        containers: --ulimit nofile=)
        """
    }

    /// The current soft limit.
    public static var current: OpenFileLimit {
        var limit = rlimit()
        guard getrlimit(resource, &limit) == 0 else { return OpenFileLimit(limit: 1024) }
        return OpenFileLimit(limit: Int(clamping: limit.rlim_cur))
    }

    /// Raises the soft limit to the hard limit, up to 65,536, and returns the result. A shell's default is too low for
    /// a node with many clients.
    public static func raiseToMaximum() -> OpenFileLimit {
        var limit = rlimit()
        guard getrlimit(resource, &limit) == 0 else { return current }
        let wanted = min(limit.rlim_max, 65_536)
        if limit.rlim_cur < wanted {
            limit.rlim_cur = wanted
            // Dropped: the error from `setrlimit`, because the caller then gets the unchanged limit.
            _ = setrlimit(resource, &limit)
        }
        return current
    }

    private static var resource: __rlimit_resource_t { __rlimit_resource_t(UInt32(RLIMIT_NOFILE.rawValue)) }
}
