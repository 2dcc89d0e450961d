import ApusPrimitives

/// Chooses the faults of a drill at random. The same seed gives the same faults, as long as the same nodes are running.
struct DrillPlan: Sendable {
    enum Fault: Hashable, Sendable {
        /// Send SIGKILL to the node, and restart it after the delay.
        case kill(Int, restartAfter: Duration)
        /// Send SIGSTOP to the node, and SIGCONT after the delay.
        case pause(Int, for: Duration)

        var node: Int {
            switch self {
            case .kill(let index, _), .pause(let index, _): index
            }
        }
    }

    private var random: SeededGenerator
    /// The time between two faults.
    let interval: Duration

    init(seed: UInt64, interval: Duration) {
        random = SeededGenerator(seed: seed)
        self.interval = interval
    }

    /// Returns the next fault, or nil if no node is running.
    ///
    /// Three in four faults are kills. A pause may be shorter or longer than the cluster's failure detection timeout.
    /// Each fault ends before the next one is due, not counting the time that the restart itself takes.
    ///
    /// - Parameter runningNodeNumbers: The numbers of the nodes that may be chosen, in ascending order.
    mutating func nextFault(runningNodeNumbers: [Int]) -> Fault? {
        guard let index = runningNodeNumbers.randomElement(using: &random) else { return nil }
        let longest = min(interval.milliseconds / 2, 4000)
        let time = Duration.milliseconds(Int64.random(in: longest / 4...longest, using: &random))
        return Int.random(in: 0..<4, using: &random) < 3 ? .kill(index, restartAfter: time) : .pause(index, for: time)
    }

    /// Chooses the node that receives the next request.
    mutating func randomNodeIndex(count: Int) -> Int { Int.random(in: 0..<count, using: &random) }
}
