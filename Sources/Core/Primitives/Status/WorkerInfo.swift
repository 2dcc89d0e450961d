/// Metadata that a worker reports about itself. Shown to operators, and never used for scheduling.
public struct WorkerInfo: Hashable, Sendable {
    /// The worker's host name, or nil if not reported.
    public var host: String?
    /// The worker's process ID, or nil if not reported.
    public var process: UInt32?
    /// The number of tasks that the worker runs concurrently, or nil if not reported.
    public var slots: UInt32?
    /// The number of slots that are blocked by a handler that keeps running after its attempt has ended. Nil if the
    /// worker did not report the number.
    public var stuck: UInt32?
    /// The application's name and version, such as `shop 41`. Nil if not reported.
    public var app: String?
    /// The client library's name and version, such as `python 1.2`. Nil if not reported.
    public var library: String?

    public init(
        host: String? = nil, process: UInt32? = nil, slots: UInt32? = nil, stuck: UInt32? = nil, app: String? = nil,
        library: String? = nil
    ) {
        self.host = host
        self.process = process
        self.slots = slots
        self.stuck = stuck
        self.app = app
        self.library = library
    }

    /// Returns whether this value and `other` have different process IDs or hosts. Returns false if either process ID
    /// is unknown.
    public func isDifferentProcess(from other: WorkerInfo) -> Bool {
        guard let process, let theirs = other.process else { return false }
        return process != theirs || host != other.host
    }
}

extension Limits {
    /// The maximum length of each text field of a `WorkerInfo`.
    public static let workerInfoBytes = 100
}
