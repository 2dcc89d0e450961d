/// What a turn of a loop ends with, in this order. So all that the turn has brought shares one record, one message and one sync.
public enum TurnPhase: Int, CaseIterable, Sendable {
    /// What follows from the events is decided.
    case decide
    /// Decisions are handed to the journal and to the links.
    case dispatch
    /// Bytes leave for sockets. A backup has the longer way to its disk, so it hears first.
    case send
    /// Bytes leave for the disk.
    case write
}

/// Jobs that wait for the end of a turn.
///
/// A phase has its turn when nothing is left of ordinary jobs and of earlier phases. A loop that has been busy for `patience` runs each
/// phase once, so that work which begets work holds up no write.
public struct TurnEnd: Sendable {
    public static let maxDelay = Duration.milliseconds(2)

    private var jobs = [[@Sendable () -> Void]](repeating: [], count: TurnPhase.allCases.count)

    public init() {}

    /// The earliest one that has jobs.
    public var nextPhase: TurnPhase? { jobs.firstIndex { !$0.isEmpty }.flatMap(TurnPhase.init) }

    public mutating func add(_ job: @escaping @Sendable () -> Void, to phase: TurnPhase) {
        jobs[phase.rawValue].append(job)
    }

    public mutating func take(_ phase: TurnPhase) -> [@Sendable () -> Void] {
        exchange(&jobs[phase.rawValue], with: [])
    }

    /// For a loop that ends.
    public mutating func takeAll() -> [@Sendable () -> Void] { TurnPhase.allCases.flatMap { take($0) } }
}
