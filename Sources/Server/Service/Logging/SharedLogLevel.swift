import ApusPrimitives
public import Logging
import Synchronization

/// The log level that all loggers of a node share, and that can be changed at run time.
///
/// A `Logger` is a value type that copies its level, and every component has its own copy. The log handler therefore
/// reads the level from this shared object.
public final class SharedLogLevel: Sendable {
    private struct Change {
        /// The level that applies when no temporary level is set.
        var baseline: Logger.Level
        /// Incremented by each change, so that the expiry of a superseded temporary level is ignored.
        var number = 0
    }

    private let change: Mutex<Change>
    /// The current level, as an index into `Logger.Level.allCases`. Every log call reads it, so it is atomic instead of
    /// locked.
    private let index: Atomic<Int>

    public init(_ level: Logger.Level) {
        change = Mutex(Change(baseline: level))
        index = Atomic(Self.index(of: level))
    }

    public var level: Logger.Level { Logger.Level.allCases[index.load(ordering: .relaxed)] }

    /// Sets the level of all loggers.
    ///
    /// - Parameter time: how long the level applies before the last permanent level is restored. Nil makes the change
    ///   permanent.
    public func set(_ level: Logger.Level, for time: Duration? = nil) {
        let number = change.withLock { change in
            change.number += 1
            if time == nil { change.baseline = level }
            index.store(Self.index(of: level), ordering: .relaxed)
            return change.number
        }
        guard let time else { return }
        Task { [weak self] in
            // This task is never cancelled.
            await Task.sleepUntilElapsedOrCancelled(for: time)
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
