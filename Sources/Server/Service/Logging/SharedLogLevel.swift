import ApusPrimitives
public import Logging
import Synchronization

/// The level of all loggers of a node, which can change while it runs.
///
/// A `Logger` is a value that copies its level when it is made, and every part of a node has a copy. So the handler behind them
/// reads this one.
public final class SharedLogLevel: Sendable {
    private struct Change {
        /// What holds when no change for a time does.
        var baseline: Logger.Level
        /// Counts changes: the end of one that was replaced means nothing.
        var number = 0
    }

    private let change: Mutex<Change>
    /// An index of `Logger.Level.allCases`: it is read with every call of a logger, so no lock guards it.
    private let index: Atomic<Int>

    public init(_ level: Logger.Level) {
        change = Mutex(Change(baseline: level))
        index = Atomic(Self.index(of: level))
    }

    public var level: Logger.Level { Logger.Level.allCases[index.load(ordering: .relaxed)] }

    /// Sets the level, for all loggers at once.
    ///
    /// - Parameter time: afterwards the last level that was set without one holds again. Nil: until the next change.
    public func set(_ level: Logger.Level, for time: Duration? = nil) {
        let number = change.withLock { change in
            change.number += 1
            if time == nil { change.baseline = level }
            index.store(Self.index(of: level), ordering: .relaxed)
            return change.number
        }
        guard let time else { return }
        Task { [weak self] in
            // Nothing cancels it.
            await Task.pause(for: time)
            self?.expireTemporaryLevel(number)
        }
    }

    private func expireTemporaryLevel(_ number: Int) {
        change.withLock { change in
            guard change.number == number else { return }
            index.store(Self.index(of: change.baseline), ordering: .relaxed)
        }
    }

    private static func index(of level: Logger.Level) -> Int { Logger.Level.allCases.firstIndex(of: level) ?? 0 }
}
