/// The phases that end each turn of the event loop, in order. Deferring work to these phases lets all events of a turn
/// share one journal record, one network message and one disk sync.
public enum TurnPhase: Int, CaseIterable, Sendable {
    /// State machines make the decisions that follow from the turn's events.
    case decide
    /// Decisions are passed to the journal and the peer links.
    case dispatch
    /// Buffered bytes are written to sockets. This phase runs before the disk `write` phase, because data needs longer
    /// to reach a secondary's disk than the local disk.
    case send
    /// Buffered bytes are written to disk.
    case write
}

/// The jobs that wait for the end of a turn, grouped by phase.
///
/// A phase runs once no ordinary jobs and no jobs of earlier phases remain. A loop that has been busy for `maxDelay`
/// runs each phase once regardless, so that work that keeps creating more work cannot delay writes.
public struct TurnEnd {
    public static let maxDelay = Duration.milliseconds(2)

    private var jobs = [[() -> Void]](repeating: [], count: TurnPhase.allCases.count)

    public init() {}

    /// The earliest phase that has jobs. Nil if no jobs are waiting.
    public var nextPhase: TurnPhase? { jobs.firstIndex { !$0.isEmpty }.flatMap(TurnPhase.init) }

    public mutating func add(_ job: @escaping () -> Void, to phase: TurnPhase) {
        jobs[phase.rawValue].append(job)
    }

    public mutating func takeJobs(of phase: TurnPhase) -> [() -> Void] {
        exchange(&jobs[phase.rawValue], with: [])
    }

    /// Removes and returns the jobs of all phases, in order. Used when the loop shuts down.
    public mutating func takeAll() -> [() -> Void] { TurnPhase.allCases.flatMap { takeJobs(of: $0) } }
}
