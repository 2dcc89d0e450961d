/// What a worker says of itself, for people. Nothing is decided by it.
public struct WorkerInfo: Hashable, Sendable {
    /// The machine that it is on.
    public var host: String?
    /// Its number there.
    public var process: UInt32?
    /// Tasks that it runs at a time.
    public var slots: UInt32?
    /// Of these slots, how many have a handler that goes on though its attempt is over.
    public var stuck: UInt32?
    /// The program and its version: `shop 41`.
    public var app: String?
    /// What it speaks to nodes with: `python 1.2`.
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

    /// Whether two cards are certainly of two processes.
    public func isDifferentProcess(from other: WorkerInfo) -> Bool {
        guard let process, let theirs = other.process else { return false }
        return process != theirs || host != other.host
    }
}

extension Limits {
    /// A text that a worker says of itself.
    public static let workerInfoBytes = 100
}
