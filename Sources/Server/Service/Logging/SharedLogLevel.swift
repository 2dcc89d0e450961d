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
        /// A counter that each level change increments. A timer restores the baseline only if the counter has not
        /// changed since the timer was set.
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
    /// - Parameter duration: how long the level applies before the last permanent level is restored. Nil makes the
    ///   change permanent.
    public func set(_ level: Logger.Level, for duration: Duration? = nil) {
        let number = change.withLock { change in
            change.number += 1
            if duration == nil { change.baseline = level }
            index.store(Self.index(of: level), ordering: .relaxed)
            return change.number
        }
        guard let duration else { return }
        Task { [weak self] in
            // Nothing cancels this Swift task, so the sleep always lasts the full duration.
            await Task.sleepUntilElapsedOrCancelled(for: duration)
            self?.expireTemporaryLevel(changeNumber: number)
        }
    }

    private func expireTemporaryLevel(changeNumber number: Int) {
        change.withLock { change in
            guard change.number == number else { return }
            index.store(Self.index(of: change.baseline), ordering: .relaxed)
        }
    }

    private static func index(of level: Logger.Level) -> Int { Logger.Level.allCases.firstIndex(of: level) ?? 0 }
}
